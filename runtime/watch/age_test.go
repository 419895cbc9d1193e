package watch

import (
	"testing"
	"time"

	"muster/wire"
)

// An item that was received live keeps its Stored time when a leader with a different clock
// redelivers it. Any other item takes the earliest estimate.
func TestMirrorAgain_MakesNothingOlderThatWasHeardLive(t *testing.T) {
	t.Parallel()
	heard := time.Now()
	for live, want := range map[bool]time.Time{true: heard, false: heard.Add(-time.Hour)} {
		m := &Mirror[string]{}
		m.groups.Store("key", []Item[string]{{Key: "key", Revision: 1, Stored: heard, live: live}})
		for _, stored := range []time.Time{heard.Add(-time.Hour), heard.Add(time.Hour)} {
			if !m.refresh("key", wire.Revision{Key: "key", Revision: 1}, 2, stored) {
				t.Fatal("it is taken for news")
			}
		}
		if got := m.Group("key")[0]; !got.Stored.Equal(want) || got.round != 2 {
			t.Errorf("heard live %t: stored %v before it was heard, in round %d", live, heard.Sub(got.Stored), got.round)
		}
	}
}

// A revision's local time is derived from the previous revision and the difference between their
// server timestamps, regardless of the clock of the consumer's server.
func TestSightDates_WhatCameAfter(t *testing.T) {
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
		"nothing was heard":  {Observation{}, at(7, 0), wrong},
		"the same":           {last, at(7, 0), last.Stored},
		"3 s later":          {last, at(8, 3*time.Second), last.Stored.Add(3 * time.Second)},
		"of a bucket before": {last, at(8, -time.Second), wrong},
	} {
		if got := c.last.estimateStored(c.r, wrong); !got.Equal(c.want) {
			t.Errorf("%s: stored %v ago, want %v", what, now.Sub(got), now.Sub(c.want))
		}
	}
	if got := last.estimateStored(at(8, time.Hour), wrong); got.Before(now) || got.After(time.Now()) {
		t.Errorf("stored in %v", got.Sub(now))
	}
}
