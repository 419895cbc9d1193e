package events

import (
	"testing"
	"time"
)

func TestStall(t *testing.T) {
	var s stallTimer
	now, asked := time.Unix(0, 0), []time.Duration(nil)
	for d := time.Duration(0); d < 10*time.Minute; d += time.Second {
		if s.due(false, now.Add(d)) {
			asked = append(asked, d)
		}
	}
	if len(asked) < 5 || len(asked) > 14 {
		t.Errorf("requested an election after %v", asked)
	}
	for i, d := range asked {
		least, most := minStallDelay, 2*minStallDelay
		if i > 0 {
			d -= asked[i-1]
			least = min(minStallDelay<<i, maxStallDelay)
			most = 2 * least
		}
		if d < least || d > most+time.Second {
			t.Errorf("requested after %v, %v after the previous request; want %v to %v", asked[i], d, least, most)
		}
	}
	now = now.Add(time.Hour)
	if s.due(true, now) || s.due(false, now) || s.due(false, now.Add(minStallDelay-1)) || !s.due(false, now.Add(2*minStallDelay)) {
		t.Error("a stall after a recovery did not restart the timer")
	}
}
