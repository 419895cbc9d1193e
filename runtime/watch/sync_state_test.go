package watch

import (
	"slices"
	"testing"
	"time"

	"muster/runtime/server"
	"muster/wire"
)

// second returns a fixed time plus n seconds.
func second(n float64) time.Time {
	return time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).Add(time.Duration(n * float64(time.Second)))
}

// A mirror is synced only once it has reached the leader's position. A consumer on a lagging server
// does not get it there.
func TestSyncState(t *testing.T) {
	var s syncState
	leader := server.Tip{Created: second(-100), Last: 10, Asked: second(0)}
	first := s.startRound(leader, 1, second(0))
	if s.advance(7, true, leader, second(0.3)); s.loaded || s.synced || !s.confirmedAt.IsZero() {
		t.Error("loaded before reaching the leader's position")
	}
	if s.lagging(second(1.9)) || !s.lagging(second(2.1)) {
		t.Error("lagging does not begin after 2 s")
	}
	if !s.advance(10, true, leader, second(2.2)) || s.synced {
		t.Errorf("synced before the missing keys were removed: %+v", s)
	}
	if s.markSynced(first, second(2.2)); !s.synced || !s.confirmedAt.Equal(second(2.2)) || !s.caughtUpAt.Equal(second(0)) || s.lagging(second(9)) {
		t.Errorf("not synced at the leader's position: %+v", s)
	}

	more := server.Tip{Created: leader.Created, Last: 12, Asked: second(3)}
	if s.advance(10, true, more, second(3.1)); s.lagging(second(4.9)) || !s.lagging(second(5.1)) {
		t.Errorf("the leader's newer position did not become the target: %+v", s)
	}
	if s.advance(12, true, more, second(5.2)); s.lagging(second(99)) || !s.caughtUpAt.Equal(second(3)) {
		t.Errorf("lagging although the target was reached: %+v", s)
	}
	if s.advance(12, true, server.Tip{Created: second(-50), Last: 99, Asked: second(6)}, second(6)); s.target.Last != 12 {
		t.Error("the position of another stream became the target")
	}

	s.startRound(server.Tip{Created: leader.Created, Last: 12, Asked: second(7)}, 1, second(7))
	if s.loaded || !s.synced {
		t.Errorf("a new round of the same stream: %+v", s)
	}
	less := server.Tip{Created: leader.Created, Last: 9, Asked: second(7.5)}
	if s.startRound(less, 1, second(7.5)); s.advance(9, true, less, second(7.6)) {
		t.Error("loaded below the highest received sequence, although the leader may only trail briefly")
	}
	alone := less
	alone.Alone = true
	for name, leader := range map[string]server.Tip{"an unreplicated stream": alone, "a leader that stays behind": less} {
		s := s
		now := second(7.7)
		if !leader.Alone {
			now = second(9.7)
		}
		if s.startRound(leader, 1, now); !s.advance(9, true, leader, now) {
			t.Errorf("%s: the leader's lower position was not accepted", name)
		}
	}
	recreated := server.Tip{Created: second(9), Last: 1, Asked: second(9)}
	round := s.startRound(recreated, 1, second(9))
	if s.synced || !s.recreatedAt.Equal(second(9)) || s.highest != 0 {
		t.Errorf("a recreated stream: %+v", s)
	}
	s.advance(1, true, recreated, second(9.3))
	if s.markSynced(round, second(12.9)); s.synced || !s.confirmedAt.Equal(second(6)) {
		t.Errorf("synced during the grace period of a recreated stream: %+v", s)
	}
	if s.markSynced(round-1, second(13.1)); s.synced {
		t.Error("synced by a round that has ended")
	}
	if s.markSynced(round, second(13.1)); !s.synced || !s.recreatedAt.IsZero() {
		t.Errorf("not synced after the grace period: %+v", s)
	}
}

func TestRevisionOrder_Admit(t *testing.T) {
	var o revisionOrder
	for i, c := range []struct {
		revision     uint64
		stored, seen float64
		upTo         uint64
		want         bool
	}{
		{8, 1, 1, 0, true},
		{8, 1, 2, 0, true},
		{10, 3, 3, 0, true},
		{8, 1, 4, 8, false}, // from a lagging server
		{9, 2, 4, 9, false},
		{0, 0, 4, 9, false}, // absent on a lagging server
		{8, 1, 5, 8, false},
		{10, 3, 5, 0, true},
		{11, 2.5, 6, 0, true}, // from a leader whose clock is behind
		{8, 1, 7, 10, false},
		{8, 1, 46, 10, false},
		{8, 1, 48, 10, true}, // restored
		{9, 49, 49, 0, true},
		{3, 50, 50, 0, true}, // recreated
		{9, 49, 51, 0, true},
		{8, 48, 52, 8, false},
		{8, 48, 52, 9, true}, // from a server that has caught up, so the newer revision was lost
		{0, 0, 53, 9, true},  // the remaining revision was lost too
		{7, 47, 54, 7, false},
	} {
		if got := o.admit(wire.Revision{Revision: c.revision, Time: second(c.stored)}, c.upTo, second(c.seen)); got != c.want {
			t.Errorf("%d: revision %d of %v: %t", i, c.revision, c.stored, got)
		}
	}
}

// The time since which leases can be renewed is such an internal key. An outdated value from a
// lagging server would make valid leases look expired.
func TestMirror_InternalKeysWaitForACompleteSnapshot(t *testing.T) {
	var received []uint64
	m := &Mirror[string]{bucket: wire.BucketBackends}
	m.OnInternalKey(func(r wire.Revision, _ time.Time) { received = append(received, r.Revision) })
	take := func(revision uint64, live bool) {
		m.apply(wire.Revision{Key: wire.KeyOpen, Revision: revision}, 1, second(1), live)
	}
	take(7, true)
	if take(5, false); !slices.Equal(received, []uint64{7}) {
		t.Errorf("received %d, before the snapshot was complete", received)
	}
	if m.commitStaged(); !slices.Equal(received, []uint64{7, 5}) {
		t.Errorf("received %d", received)
	}
}
