package sled

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"muster/functions/join/quorum"
	"muster/wire"
)

// These tests cover a coordinator that returns after its rack has moved on without it.

// wipe restarts a sled with an empty state directory.
func (w *simRack) wipe(b wire.Baseboard) {
	w.down(b)
	w.dirs[b] = w.t.TempDir()
	w.up(b)
}

func (w *simRack) identity(b wire.Baseboard) (id wire.Identity) {
	w.t.Helper()
	if err := w.request(context.Background(), b, wire.SledIdentity, nil, &id); err != nil {
		w.t.Fatal(err)
	}
	return id
}

// storesOtherShares reports whether a sled's state file holds the shares of other members.
func (w *simRack) storesOtherShares(b wire.Baseboard) bool {
	s, err := loadState(w.dirs[b], b)
	if err != nil {
		w.t.Fatal(err)
	}
	return s.coordination != nil && s.coordination.shares != nil
}

// Committed members cannot learn a new exchange key. After the first commit, a member that has lost
// its store must therefore get no share of the epoch: its ack would count, but its share would be
// unusable.
func TestStaleCoordinator_SendsNoShareAfterTheFirstCommit(t *testing.T) {
	committed := []wire.Baseboard{board(2), board(3), board(4)}
	for name, late := range map[string]bool{"committed before the probes": false, "committed during the prepares": true} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, 5, func(t *testing.T, w *simRack) {
				w.do(board(1), reconfigureRequest(1, nil, boards(5)...))
				if got := w.acked(board(1)); got != "12345" {
					t.Fatalf("acks %s", got)
				}
				w.down(board(1))
				w.wipe(board(5))
				if late {
					w.intercept = func(_ wire.Baseboard, _ string, body any) error {
						if _, ok := body.(quorum.Prepare); ok {
							for _, b := range committed {
								if _, err := dispatch(t.Context(), w.sleds[b], "", quorum.Commit{RackID: rack, Epoch: 1}); err != nil {
									t.Error(err)
								}
							}
						}
						return nil
					}
				} else {
					w.commit(1, committed...)
				}
				w.up(board(1))
				w.acked(board(1))
				time.Sleep(time.Minute)
				if err := w.request(t.Context(), board(5), "", quorum.Commit{RackID: rack, Epoch: 1}, nil); code(err) != wire.NotPrepared {
					t.Errorf("the wiped sled commits: %v", err)
				}
				// The control plane carries the secret over to another epoch. Any three recover it.
				w.commit(1, board(1))
				w.do(board(2), reconfigureRequest(2, ptr(uint64(1)), boards(5)...))
				if got := w.acked(board(2)); got != "12345" {
					t.Fatalf("acks %s", got)
				}
				w.commit(2, boards(5)...)
				w.silence(true, board(1), board(4))
				if _, err := w.unlock(board(2)); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A coordinator that missed its commit erases the other members' shares, whether or not the rack
// has removed it, and whether it was restarted or only disconnected.
func TestStaleCoordinator_ErasesOtherMembersShares(t *testing.T) {
	for name, x := range map[string]struct{ left, restarted bool }{
		"disconnected": {}, "restarted": {restarted: true}, "removed, disconnected": {left: true}, "removed, restarted": {left: true, restarted: true},
	} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, 5, func(t *testing.T, w *simRack) {
				w.do(board(1), reconfigureRequest(1, nil, boards(5)...))
				synctest.Wait()
				if x.restarted {
					w.down(board(1))
				}
				others := boards(5)[1:]
				w.commit(1, others...)
				if x.left {
					w.do(board(2), reconfigureRequest(2, ptr(uint64(1)), others...))
					synctest.Wait()
					w.commit(2, others...)
				}
				if x.restarted {
					w.up(board(1))
				}
				time.Sleep(2 * time.Minute)
				if w.storesOtherShares(board(1)) {
					t.Error("the coordinator still stores the other members' shares")
				}
				// A sled commits when it is asked for its share. The next coordinator stops asking once it has enough shares.
				committed, abandoned := !x.left || !x.restarted, x.left
				if got := w.acked(board(1)); !(committed && got == "12345" || abandoned && got == string(wire.NotCoordinator)) {
					t.Errorf("coordinator status: %s", got)
				}
			})
		})
	}
}

// An operator forces a reset while the coordinator is unreachable. When it returns, it is no longer
// polled, and so prepares no sled.
func TestStaleCoordinator_PreparesNoSledAfterAForcedReset(t *testing.T) {
	for name, x := range map[string]struct{ restarted, linked bool }{"restarted": {restarted: true}, "disconnected": {}, "only slow": {linked: true}} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, 4, func(t *testing.T, w *simRack) {
				w.silence(true, board(4))
				w.do(board(1), reconfigureRequest(1, nil, boards(4)...))
				time.Sleep(identityTimeout)
				if got := w.acked(board(1)); got != "123" {
					t.Fatalf("acks %s", got)
				}
				w.stopPolling()
				switch {
				case x.restarted:
					w.down(board(1))
				case x.linked:
					time.Sleep(pollValidity)
				default:
					w.reconnects.Add(1)
					w.mu.Lock()
					w.intercept = func(wire.Baseboard, string, any) error { return errors.New("the link is down") }
					w.mu.Unlock()
					time.Sleep(time.Minute)
					w.mu.Lock()
					w.intercept = nil
					w.mu.Unlock()
				}
				w.silence(false, board(4))
				for _, b := range boards(4)[1:] {
					w.do(b, wire.SledForget{RackID: rack})
				}
				if x.restarted {
					w.up(board(1))
				}
				time.Sleep(time.Hour)
				for _, b := range boards(4)[1:] {
					if id := w.identity(b); id.RackID != nil {
						t.Errorf("%v is bound to the rack that was reset", b)
					}
				}
			})
		})
	}
}

// A reconfigure request arrives after its rack was reset, along with polls for other racks and
// epochs. Only the sled that receives it joins the rack.
func TestStaleCoordinator_LateReconfigurePreparesNoSled(t *testing.T) {
	runScenario(t, 3, func(t *testing.T, w *simRack) {
		for range 2 { // it was sent again
			if _, err := dispatch(t.Context(), w.sleds[board(1)], "", reconfigureRequest(1, nil, boards(3)...)); err != nil {
				t.Fatal(err)
			}
			for _, other := range []wire.SledEpoch{{RackID: "another", Epoch: 1}, {RackID: rack, Epoch: 2}} {
				if _, err := dispatch(t.Context(), w.sleds[board(1)], "", other); code(err) != wire.NotCoordinator {
					t.Errorf("poll for %+v: %v", other, err)
				}
			}
			time.Sleep(time.Hour)
		}
		for _, b := range boards(3)[1:] {
			if id := w.identity(b); id.RackID != nil {
				t.Errorf("%v is bound to a rack that is not polled", b)
			}
		}
		w.startPolling(board(1), reconfigureRequest(1, nil, boards(3)...)) // it was not reset after all
		if got := w.acked(board(1)); got != "123" {
			t.Errorf("acks %s", got)
		}
	})
}

// Polls are delayed until their rack has been reset. They cause no prepare, even if one of them
// echoes the timestamp of an earlier reply.
func TestStaleCoordinator_LatePollPreparesNoSled(t *testing.T) {
	runScenario(t, 3, func(t *testing.T, w *simRack) {
		poll := func(of wire.SledEpoch) int64 {
			answer, err := dispatch(t.Context(), w.sleds[board(1)], "", of)
			if err != nil {
				t.Fatal(err)
			}
			return answer.(quorum.CoordinatorStatus).Answered
		}
		if _, err := dispatch(t.Context(), w.sleds[board(1)], "", reconfigureRequest(1, nil, boards(3)...)); err != nil {
			t.Fatal(err)
		}
		current := wire.SledEpoch{RackID: rack, Epoch: 1}
		held := current
		held.Answered = poll(current)
		time.Sleep(pollValidity)
		poll(current)
		poll(held)
		time.Sleep(time.Hour)
		for _, b := range boards(3)[1:] {
			if id := w.identity(b); id.RackID != nil {
				t.Errorf("%v is bound to a rack that is not polled", b)
			}
		}
		current.Answered = poll(current)
		if again := poll(current); again != 0 {
			t.Error("a poll with a recent timestamp is asked to repeat")
		}
		synctest.Wait()
		if id := w.identity(board(2)); id.RackID == nil {
			t.Error("a poll with a recent timestamp does not resume the distribution")
		}
	})
}

// A restarted coordinator knows neither keys nor acks. It still detects a member that was wiped.
func TestDistribution_RestartedCoordinatorDetectsAWipedMember(t *testing.T) {
	has := func(b wire.Baseboard) wire.Identity {
		id := identityOf(b)
		id.RackID, id.PreparedEpoch = ptr(rack), ptr(uint64(1))
		return id
	}
	p := newTestDistribution(3)
	p.onIdentity(board(1), has(board(1)))
	p.takeDueSteps(start)
	p.onIdentity(board(2), has(board(2)))
	p.onIdentity(board(3), identityOf(board(3)))
	expect(t, p, 0, "1:123 2:123")
	p.onAck(board(1), p.keysVersion)
	// Sled 2 commits before it receives the new key.
	p.onFailure(step{member: board(2), attempt: 2, keysVersion: p.keysVersion}, errEpochConflict(1), start)
	expect(t, p, time.Second, "2?")
	id := has(board(2))
	id.CommittedEpoch = ptr(uint64(1))
	p.onIdentity(board(2), id)
	if !p.committed || p.superseded || !p.nextRetry().IsZero() {
		t.Errorf("committed %v, superseded %v, next %v", p.committed, p.superseded, p.nextRetry())
	}
	expect(t, p, time.Hour, "")
}

func TestDistribution_OnlyProbesUnlessPolled(t *testing.T) {
	p := newTestDistribution(3)
	p.polled = false
	expect(t, p, 0, "2? 3?")
	p.onIdentity(board(2), identityOf(board(2)))
	p.onIdentity(board(3), identityOf(board(3)))
	expect(t, p, time.Minute, "")
	p.polled = true
	expect(t, p, time.Minute, "1:123 2:123 3:123")
}
