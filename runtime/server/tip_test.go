package server

import (
	"testing"
	"time"
)

// A cache of a stream's revisions must be discarded if the stream's current state cannot follow
// from the earlier one.
func TestTip_ContinuesDetectsRecreationAndLoss(t *testing.T) {
	before := Tip{Created: at(0), Last: 10, Stored: at(5)}
	for what, c := range map[string]struct {
		now, before Tip
		want        bool
	}{
		"never seen before":                 {before, Tip{}, true},
		"the same":                          {before, before, true},
		"higher sequence":                   {Tip{Created: at(0), Last: 11, Stored: at(4)}, before, true},
		"lower sequence":                    {Tip{Created: at(0), Last: 9, Stored: at(6)}, before, false},
		"same sequence, different time":     {Tip{Created: at(0), Last: 10, Stored: at(6)}, before, false},
		"higher sequence, recreated stream": {Tip{Created: at(6), Last: 11, Stored: at(7)}, before, false},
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
