package sled

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"muster/functions/join/quorum"
	"muster/runtime/natstest"
	"muster/wire"
)

// Sled 4 replaces sled 3, and only sled 1 has received the commit.
func TestMembers_AnyThresholdRecoversDuringAChange(t *testing.T) {
	for _, x := range []struct{ requester, silent, epoch int }{{1, 2, 2}, {1, 4, 2}, {2, 4, 2}, {4, 2, 2}, {2, 1, 1}} {
		runScenario(t, 4, func(t *testing.T, w *simRack) {
			w.do(board(1), reconfigureRequest(1, nil, boards(3)...))
			synctest.Wait()
			w.commit(1, boards(3)...)
			first, _ := w.unlock(board(3))
			w.do(board(1), reconfigureRequest(2, ptr(uint64(1)), board(1), board(2), board(4)))
			w.acked(board(1))
			request := quorum.ShareRequest{RackID: rack, Epoch: 2, Requester: board(1)}
			if err := w.request(t.Context(), board(4), wire.SledShare, request, nil); code(err) != wire.NotPrepared {
				t.Errorf("a share request from a sled that has not committed: %v", err)
			}
			w.commit(2, board(1))
			w.silence(true, board(x.silent))
			u, err := w.unlock(board(x.requester))
			secrets := append(u.Prior, PriorSecret{u.Epoch, u.Fingerprint})
			if err != nil || u.Epoch != uint64(x.epoch) || !slices.Contains(secrets, PriorSecret{1, first.Fingerprint}) {
				t.Errorf("%+v: %+v, %v", x, u, err)
			}
			w.silence(false, board(x.silent))
			w.do(board(2), request) // without the epoch header, as in the first release
			if _, err := w.unlock(board(3)); err == nil {
				t.Error("the removed sled recovers a secret")
			}
			if err := w.request(t.Context(), board(4), wire.SledReset, wire.SledForget{RackID: rack, Epoch: 1}, nil); code(err) != wire.StaleEpoch {
				t.Errorf("a reset from an earlier epoch: %v", err)
			}
		})
	}
}

func TestDuplicate(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newFleet(t, 1)
		f.config = func(s *Sled) { s.duplicateTTL = duplicateProbeInterval }
		logged := func() int { return strings.Count(f.log.String(), "duplicate sled") }
		var last uint64 // the announcement of the previous process is still there
		for range 2 {
			f.up(board(1))
			natstest.Eventually(t, waitTimeout, "the sled is announced", func() bool {
				return f.announced(board(1)) != "" && f.message(board(1)).Sequence > last
			})
			f.down(board(1))
			last = f.message(board(1)).Sequence
		}
		f.up(board(1))
		if logged() != 0 {
			t.Fatal("a restart is mistaken for a duplicate")
		}
		stopFirst := f.stops[board(1)]
		defer stopFirst()
		f.dirs[board(1)] = t.TempDir()
		f.up(board(1))
		shown := func() bool { return strings.Contains(f.announced(board(1)), `"twin":true`) }
		natstest.Eventually(t, waitTimeout, "both processes report the duplicate", func() bool { return logged() >= 2 && shown() })
		stopFirst()
		natstest.Eventually(t, waitTimeout, "the duplicate is cleared", func() bool { return !shown() })
	})
}
