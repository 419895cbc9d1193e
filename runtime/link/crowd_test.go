package link

import (
	"testing"
	"time"
)

func TestCrowd_SpreadFollowsTheSizeOfTheFleet(t *testing.T) {
	for name, c := range map[string]struct {
		revisions uint64 // between two writes of this process
		gap, want time.Duration
	}{
		"a small fleet":                  {100, 10 * time.Second, 0},
		"a small fleet, after an outage": {36_000, time.Hour, 0},
		"two quick writes":               {1, time.Millisecond, 0},
		"5,000 machines":                 {5000, 10 * time.Second, 49 * time.Second},
		"100,000 machines":               {100_000, 10 * time.Second, time.Minute},
	} {
		var estimate crowd
		start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		estimate.observe(1_000_000, start)
		estimate.observe(1_000_000+c.revisions, start.Add(c.gap))
		if got := estimate.spread(); got != c.want {
			t.Errorf("%s: the spread is %v, want %v", name, got, c.want)
		}
	}
}
