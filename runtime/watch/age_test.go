package watch

import (
	"testing"
	"time"

	"muster/wire"
)

// An item that was received live keeps its Stored time when a leader with a different clock
// redelivers it. Any other item takes the earliest estimate.
func TestMirror_RefreshKeepsTheTimeOfLiveItems(t *testing.T) {
	t.Parallel()
	received := time.Now()
	for live, want := range map[bool]time.Time{true: received, false: received.Add(-time.Hour)} {
		m := &Mirror[string]{}
		m.groups.Store("key", []Item[string]{{Key: "key", Revision: 1, Stored: received, live: live}})
		for _, stored := range []time.Time{received.Add(-time.Hour), received.Add(time.Hour)} {
			if !m.refresh("key", wire.Revision{Key: "key", Revision: 1}, 2, stored) {
				t.Fatal("a known revision counts as new")
			}
		}
		if got := m.Group("key")[0]; !got.Stored.Equal(want) || got.round != 2 {
			t.Errorf("live %t: stored %v before it was received, in round %d", live, received.Sub(got.Stored), got.round)
		}
	}
}

// A revision's local time is derived from the previous revision and the difference between their
// server timestamps, regardless of the clock of the consumer's server.
func TestObservation_EstimateStored(t *testing.T) {
	t.Parallel()
	now, server := time.Now(), time.Unix(1000, 0)
	at := func(revision uint64, after time.Duration) wire.Revision {
		return wire.Revision{Revision: revision, Time: server.Add(after)}
	}
	last, wrong := Observation{Revision: at(7, 0), Stored: now.Add(-time.Minute)}, now.Add(-time.Hour)
	for what, c := range map[string]struct {
		last Observation
		r    wire.Revision
		want time.Time
	}{
		"no earlier revision": {Observation{}, at(7, 0), wrong},
		"the same":            {last, at(7, 0), last.Stored},
		"3 s later":           {last, at(8, 3*time.Second), last.Stored.Add(3 * time.Second)},
		"an older timestamp":  {last, at(8, -time.Second), wrong},
	} {
		if got := c.last.estimateStored(c.r, wrong); !got.Equal(c.want) {
			t.Errorf("%s: stored %v ago, want %v", what, now.Sub(got), now.Sub(c.want))
		}
	}
	if got := last.estimateStored(at(8, time.Hour), wrong); got.Before(now) || got.After(time.Now()) {
		t.Errorf("stored %v in the future", got.Sub(now))
	}
}
