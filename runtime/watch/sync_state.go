package watch

import (
	"time"

	"muster/runtime/server"
)

// syncState tracks whether a [Mirror] is up to date.
//
// A round's consumer may run on a server that lags behind the stream leader, and its heartbeats
// cover only that server's copy. Progress is therefore compared with the leader's position.
type syncState struct {
	synced        bool      // a snapshot was loaded, and keys missing from it were removed
	err           error     // why synced is false; nil if no round has failed since the last snapshot
	confirmedAt   time.Time // when the mirror was last known to be up to date; zero if never
	streamCreated time.Time // creation time of the stream; changes when the bucket is recreated
	reconnects    uint64    // the connection's reconnect count when the round started
	recreatedAt   time.Time // when a recreated bucket was detected; zero once the mirror is synced again

	round      uint64     // number of the current round
	loaded     bool       // this round's snapshot is complete
	received   uint64     // every revision up to this sequence was received in this round
	target     server.Tip // the leader's position that the mirror must reach next
	caughtUpAt time.Time  // when the last target that the mirror reached was requested from the leader

	highest     uint64    // highest sequence received from this stream in any round
	regressedAt time.Time // since when the leader's last sequence has been below highest; zero if it is not
}

// startRound starts a round and returns its number. leader is the position that the stream leader
// reported just before the round's consumer was created. It becomes the first target, but not below
// highest, so that a lagging server cannot take the mirror back to an older state.
func (s *syncState) startRound(leader server.Tip, reconnects uint64, now time.Time) (round uint64) {
	switch {
	case !s.streamCreated.IsZero() && !s.streamCreated.Equal(leader.Created):
		s.recreatedAt, s.synced, s.highest, s.regressedAt = now, false, 0, time.Time{}
	case leader.Last >= s.highest:
		s.regressedAt = time.Time{}
	case leader.Alone, !s.regressedAt.IsZero() && now.Sub(s.regressedAt) > mirrorMaxLag: // the stream lost its newest revisions
		s.highest, s.regressedAt = leader.Last, time.Time{}
	// The leader may briefly trail the follower that was read, so wait before assuming a loss.
	case s.regressedAt.IsZero():
		s.regressedAt = now
	}
	s.streamCreated, s.reconnects, s.target = leader.Created, reconnects, leader
	s.target.Last = max(leader.Last, s.highest)
	s.loaded, s.received = false, 0
	s.round++
	return s.round
}

// advance records a message or heartbeat which shows that every revision up to seq was received.
// drained means that the consumer has nothing more to deliver. latest is the leader's most recently
// polled position; it becomes the next target once the current target is reached.
//
// advance returns true when this call completes the round's snapshot. The caller must then remove
// the keys that the snapshot lacks and call markSynced.
func (s *syncState) advance(seq uint64, drained bool, latest server.Tip, now time.Time) (justLoaded bool) {
	s.received = max(s.received, seq)
	s.highest = max(s.highest, seq)
	caughtUp := s.received >= s.target.Last
	if !s.loaded && drained && caughtUp {
		s.loaded, s.err, justLoaded = true, nil, true
	}
	if s.loaded && s.synced {
		s.confirmedAt = now
	}
	if caughtUp {
		s.caughtUpAt = s.target.Asked
		if latest.Created.Equal(s.streamCreated) && latest.Asked.After(s.target.Asked) {
			s.target = latest
		}
	}
	return justLoaded
}

// markSynced records that the keys missing from the given round's snapshot were removed. It has no
// effect if that round has ended or failed, or while graceLeft is positive.
func (s *syncState) markSynced(round uint64, now time.Time) {
	if round == s.round && s.loaded && s.graceLeft(now) <= 0 {
		s.synced, s.confirmedAt, s.recreatedAt = true, now, time.Time{}
	}
}

// graceLeft returns how much longer the mirror keeps the keys that a recreated bucket lacks. The
// result is zero or negative when no grace period is running.
func (s *syncState) graceLeft(now time.Time) time.Duration {
	if s.recreatedAt.IsZero() {
		return 0
	}
	return mirrorGrace - now.Sub(s.recreatedAt)
}

// markUnsynced records that the round failed with err, so updates may have been missed.
func (s *syncState) markUnsynced(err error) { s.synced, s.loaded, s.err = false, false, err }

// lagging reports whether the mirror still lacks revisions that the leader had more than
// mirrorMaxLag ago.
func (s *syncState) lagging(now time.Time) bool {
	return s.received < s.target.Last && now.Sub(s.target.Asked) > mirrorMaxLag
}
