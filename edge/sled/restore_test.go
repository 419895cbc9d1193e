package sled

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-json-experiment/json"

	"muster/functions/join/quorum"
	"muster/wire"
)

// These tests send a sled the requests of a control plane whose record was restored from a backup.

// Sled 3 has missed the commit of epoch 2, and is told to build epoch 3 on epoch 1.
func TestCoordinator_LosesNoNewerSecret(t *testing.T) {
	for name, late := range map[string][]wire.Baseboard{"a share comes from a newer sled": nil, "only a new member is newer": {board(1)}} {
		t.Run(name, func(t *testing.T) {
			runScenario(t, 3, func(t *testing.T, w *simRack) {
				w.do(board(1), reconfigureRequest(1, nil, boards(3)...))
				synctest.Wait()
				w.commit(1, boards(3)...)
				w.do(board(1), reconfigureRequest(2, ptr(uint64(1)), boards(3)...))
				w.acked(board(1))
				w.commit(2, board(1))
				w.silence(true, late...)
				if late == nil {
					w.silence(true, board(2))
				}
				w.do(board(3), reconfigureRequest(3, ptr(uint64(1)), boards(3)...))
				time.Sleep(2 * retryMax)
				w.silence(false, boards(3)...)
				time.Sleep(2 * retryMax)
				var id wire.Identity
				if err := w.request(t.Context(), board(1), wire.SledIdentity, nil, &id); err != nil || *id.PreparedEpoch != 2 {
					t.Errorf("sled 1 has prepared epoch %d (%v); the coordinator reports %s", *id.PreparedEpoch, err, w.acked(board(3)))
				}
			})
		})
	}
}

// Sled 2 has prepared an epoch 1 that the record has forgotten, so this one can never be committed.
func TestDistribution_GivesUpAnEpochThatWasDealtBefore(t *testing.T) {
	d, id := newTestDistribution(3), identityOf(board(2))
	id.RackID, id.PreparedEpoch = ptr(rack), ptr(uint64(1))
	if d.onIdentity(board(2), id); d.superseded {
		t.Fatal("a member that has prepared ends the distribution")
	}
	d.onFailure(step{member: board(2), attempt: 1, keysVersion: 1}, errEpochConflict(1), start)
	if d.onIdentity(board(2), id); !d.superseded {
		t.Error("the distribution waits for a member that can never accept its share")
	}
}

func TestTrial_NeverRollsBackPastTheConfirmedConfig(t *testing.T) {
	s, now := must(t)(member(t).setNetwork(networkRequest(2), true)), wire.SledClock{Process: "p"}
	if _, err := s.acceptNetwork(trialRequest(3, 1, wire.SledClock{Process: "p", MS: 1}), now, true); code(err) != wire.StaleGeneration {
		t.Errorf("a trial that would roll back to generation 1: %v", err)
	}
	s = must(t)(s.acceptNetwork(trialRequest(3, 2, wire.SledClock{Process: "p", MS: 1}), now, true))
	if id, state := s.identity(), s.rackState(); id.ConfirmedGeneration != 2 || id.TriedGeneration != 3 || state.Network.Generation != 2 {
		t.Errorf("during a trial: %+v, %+v", id, state.Network)
	}
}

func TestRecommit_ErasesNoShare(t *testing.T) {
	keys := newKeyring(t, 3)
	s, first := keys.fresh(board(1)), keys.deal(1, 3, nil)
	s = must(t)(must(t)(s.prepare(keys.prepare(first, board(1)))).commit(quorum.Commit{RackID: rack, Epoch: 1}))
	secret, err := quorum.Recover(first.Config, first.Shares)
	if err != nil {
		t.Fatal(err)
	}
	s = must(t)(must(t)(s.prepare(keys.prepare(keys.deal(2, 3, quorum.Secrets{1: secret}), board(1)))).commit(quorum.Commit{RackID: rack, Epoch: 2}))
	if _, err := s.recommit(quorum.Commit{RackID: rack, Epoch: 1}, 0); code(err) != wire.StaleEpoch {
		t.Errorf("a request that has not seen the commit of epoch 2: %v", err)
	}
	s = must(t)(s.recommit(quorum.Commit{RackID: rack, Epoch: 1}, 2))
	if again := must(t)(s.recommit(quorum.Commit{RackID: rack, Epoch: 1}, 2)); again != s || s.lastCommitted() != 1 || s.lastPrepared() != 2 {
		t.Errorf("committed %d, prepared %d", s.lastCommitted(), s.lastPrepared())
	}
	if s = must(t)(s.recommit(quorum.Commit{RackID: rack, Epoch: 2}, 1)); s.lastCommitted() != 2 {
		t.Errorf("committed %d", s.lastCommitted())
	}
	reply, err := json.Marshal(s.rackState())
	if err != nil {
		t.Fatal(err)
	}
	assertNoSecrets(t, string(reply), s)
}
