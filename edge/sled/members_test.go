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

// Sled 4 takes the place of 3, and only one has heard the commit.
func TestMembers_AnyThresholdRecoversWhileTheyChange(t *testing.T) {
	for _, x := range []struct{ asks, silent, epoch int }{{1, 2, 2}, {1, 4, 2}, {2, 4, 2}, {4, 2, 2}, {2, 1, 1}} {
		runScenario(t, 4, func(t *testing.T, w *simRack) {
			w.do(board(1), reconfigureRequest(1, nil, boards(3)...))
			synctest.Wait()
			w.commit(1, boards(3)...)
			first, _ := w.unlock(board(3))
			w.do(board(1), reconfigureRequest(2, ptr(uint64(1)), board(1), board(2), board(4)))
			w.acked(board(1))
			ask := quorum.ShareRequest{RackID: rack, Epoch: 2, Requester: board(1)}
			if err := w.request(t.Context(), board(4), wire.SledShare, ask, nil); code(err) != wire.NotPrepared {
				t.Errorf("asked by one that has not committed: %v", err)
			}
			w.commit(2, board(1))
			w.silence(true, board(x.silent))
			u, err := w.unlock(board(x.asks))
			opens := append(u.Prior, PriorSecret{u.Epoch, u.Fingerprint})
			if err != nil || u.Epoch != uint64(x.epoch) || !slices.Contains(opens, PriorSecret{1, first.Fingerprint}) {
				t.Errorf("%+v: %+v, %v", x, u, err)
			}
			w.silence(false, board(x.silent))
			w.do(board(2), ask) // as a sled of the first release asks
			if _, err := w.unlock(board(3)); err == nil {
				t.Error("the share of the removed sled opens something")
			}
			if err := w.request(t.Context(), board(4), wire.SledReset, wire.SledForget{RackID: rack, Epoch: 1}, nil); code(err) != wire.StaleEpoch {
				t.Errorf("told to forget by an earlier epoch: %v", err)
			}
		})
	}
}

func TestTwin(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newFleet(t, 1)
		f.config = func(s *Sled) { s.duplicateTTL = duplicateProbeInterval }
		said := func() int { return strings.Count(f.log.String(), "duplicate sled") }
		var last uint64 // the announcement of the process before is still there
		for range 2 {
			f.up(board(1))
			natstest.Eventually(t, waitTimeout, "it is announced", func() bool {
				return f.announced(board(1)) != "" && f.message(board(1)).Sequence > last
			})
			f.down(board(1))
			last = f.message(board(1)).Sequence
		}
		f.up(board(1))
		if said() != 0 {
			t.Fatal("a restart is taken for a twin")
		}
		stopFirst := f.stops[board(1)]
		defer stopFirst()
		f.dirs[board(1)] = t.TempDir()
		f.up(board(1))
		shown := func() bool { return strings.Contains(f.announced(board(1)), `"twin":true`) }
		natstest.Eventually(t, waitTimeout, "both say so", func() bool { return said() >= 2 && shown() })
		stopFirst()
		natstest.Eventually(t, waitTimeout, "it is over", func() bool { return !shown() })
	})
}
