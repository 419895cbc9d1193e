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

// Members that have committed open no share sealed by a key that they were not told before. So once there is one, who has lost
// its store gets no other share of the epoch: it would count, and could not be used.
func TestOvertaken_NoShareAfterTheFirstCommit(t *testing.T) {
	committed := []wire.Baseboard{board(2), board(3), board(4)}
	for name, late := range map[string]bool{"committed before it asks": false, "committed while it prepares": true} {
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

// The shares of all do not stay on the disk of a coordinator that missed its commit, whether its rack waits for it or has left
// it out, and whether it was restarted or only cut off.
func TestOvertaken_KeepsNoSharesOfOthers(t *testing.T) {
	for name, x := range map[string]struct{ left, restarted bool }{
		"cut off": {}, "restarted": {restarted: true}, "left out, cut off": {left: true}, "left out, restarted": {left: true, restarted: true},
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
					t.Error("the shares of all are on its disk")
				}
				// A sled commits when it is asked for its share. The next coordinator stops asking once it has enough shares.
				committed, abandoned := !x.left || !x.restarted, x.left
				if got := w.acked(board(1)); !(committed && got == "12345" || abandoned && got == string(wire.NotCoordinator)) {
					t.Errorf("its status: %s", got)
				}
			})
		})
	}
}

// An operator resets a rack by force while its coordinator is away. When that is back, nobody asks it for the rack any more,
// and it binds no sled to it.
func TestOvertaken_AfterAForcedReset(t *testing.T) {
	for name, x := range map[string]struct{ restarted, linked bool }{"restarted": {restarted: true}, "cut off": {}, "only slow to hear": {linked: true}} {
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

// The order to coordinate comes when its rack was reset, and so do questions after other racks and epochs: it binds nobody but
// the sled that takes it.
func TestOvertaken_ByALateOrder(t *testing.T) {
	runScenario(t, 3, func(t *testing.T, w *simRack) {
		for range 2 { // it was sent again
			if _, err := dispatch(t.Context(), w.sleds[board(1)], "", reconfigureRequest(1, nil, boards(3)...)); err != nil {
				t.Fatal(err)
			}
			for _, other := range []wire.SledEpoch{{RackID: "another", Epoch: 1}, {RackID: rack, Epoch: 2}} {
				if _, err := dispatch(t.Context(), w.sleds[board(1)], "", other); code(err) != wire.NotCoordinator {
					t.Errorf("asked for %+v: %v", other, err)
				}
			}
			time.Sleep(time.Hour)
		}
		for _, b := range boards(3)[1:] {
			if id := w.identity(b); id.RackID != nil {
				t.Errorf("%v is bound to a rack that nobody asks for", b)
			}
		}
		w.startPolling(board(1), reconfigureRequest(1, nil, boards(3)...)) // it was not reset after all
		if got := w.acked(board(1)); got != "123" {
			t.Errorf("acks %s", got)
		}
	})
}

// A question is held up on its way until its rack was reset. It binds nobody, also when another one that followed an answer was held up
// with it.
func TestOvertaken_ByALateQuestion(t *testing.T) {
	runScenario(t, 3, func(t *testing.T, w *simRack) {
		ask := func(of wire.SledEpoch) int64 {
			answer, err := dispatch(t.Context(), w.sleds[board(1)], "", of)
			if err != nil {
				t.Fatal(err)
			}
			return answer.(quorum.CoordinatorStatus).Answered
		}
		if _, err := dispatch(t.Context(), w.sleds[board(1)], "", reconfigureRequest(1, nil, boards(3)...)); err != nil {
			t.Fatal(err)
		}
		question := wire.SledEpoch{RackID: rack, Epoch: 1}
		held := question
		held.Answered = ask(question)
		time.Sleep(pollValidity)
		ask(question)
		ask(held)
		time.Sleep(time.Hour)
		for _, b := range boards(3)[1:] {
			if id := w.identity(b); id.RackID != nil {
				t.Errorf("%v is bound to a rack that nobody asks for", b)
			}
		}
		question.Answered = ask(question)
		if again := ask(question); again != 0 {
			t.Error("who has just heard an answer is to ask once more")
		}
		synctest.Wait()
		if id := w.identity(board(2)); id.RackID == nil {
			t.Error("who has just heard an answer asks in vain")
		}
	})
}

// A restarted coordinator knows neither keys nor acks. It finds one that was wiped all the same.
func TestSpread_RestartedMeetsOneThatWasWiped(t *testing.T) {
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
	// The other one is committed before it hears of the new key.
	p.onFailure(step{member: board(2), attempt: 2, keysVersion: p.keysVersion}, errEpochConflict(1), start)
	expect(t, p, time.Second, "2?")
	id := has(board(2))
	id.CommittedEpoch = ptr(uint64(1))
	p.onIdentity(board(2), id)
	if !p.committed || p.superseded || !p.nextRetry().IsZero() {
		t.Errorf("settled %v, over %v, next %v", p.committed, p.superseded, p.nextRetry())
	}
	expect(t, p, time.Hour, "")
}

// While nobody asks for the epoch, members are asked only who they are.
func TestSpread_Unwanted(t *testing.T) {
	p := newTestDistribution(3)
	p.polled = false
	expect(t, p, 0, "2? 3?")
	p.onIdentity(board(2), identityOf(board(2)))
	p.onIdentity(board(3), identityOf(board(3)))
	expect(t, p, time.Minute, "")
	p.polled = true
	expect(t, p, time.Minute, "1:123 2:123 3:123")
}
