package server

import (
	"testing"
	"time"
)

// What remembers revisions of a stream forgets them when that cannot have become what it is now.
func TestTip_TellsThatAStreamIsNotWhatItWas(t *testing.T) {
	before := Tip{Created: at(0), Last: 10, Stored: at(5)}
	for what, c := range map[string]struct {
		now, before Tip
		want        bool
	}{
		"never seen before":            {before, Tip{}, true},
		"the same":                     {before, before, true},
		"more":                         {Tip{Created: at(0), Last: 11, Stored: at(4)}, before, true},
		"less":                         {Tip{Created: at(0), Last: 9, Stored: at(6)}, before, false},
		"as much, stored another time": {Tip{Created: at(0), Last: 10, Stored: at(6)}, before, false},
		"more, of a stream made anew":  {Tip{Created: at(6), Last: 11, Stored: at(7)}, before, false},
	} {
		if got := c.now.Continues(c.before); got != c.want {
			t.Errorf("%s: %t", what, got)
		}
	}
}

// at returns the time n seconds after a fixed origin.
func at(n float64) time.Time {
	return time.Unix(1000, 0).Add(time.Duration(n * float64(time.Second)))
}
