package sled

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

func trialRequest(generation, back uint64, until wire.SledClock) wire.SledNetworkConfig {
	r := networkRequest(generation)
	r.Trial = &wire.SledTrial{Until: until, Back: wire.RackNetwork{Generation: back, Config: r.Config}}
	return r
}

// What the control plane has ever sent comes in any order and any number of times, while time passes and the sled restarts.
func TestTrial_Property(t *testing.T) {
	begin := must(t)(member(t).configure(networkRequest(1), true))
	rapid.Check(t, func(rt *rapid.T) {
		s, now := begin, wire.SledClock{Process: "p"}
		sent, ends := []wire.SledNetworkConfig{networkRequest(1)}, map[uint64]wire.SledClock{}
		highest, confirmed, acked := uint64(1), uint64(1), uint64(1)
		for range 60 {
			switch rapid.SampledFrom([]string{"deliver", "deliver", "deliver", "try", "confirm", "time", "restart"}).Draw(rt, "event") {
			case "try":
				highest++
				ends[highest] = wire.SledClock{Process: now.Process, MS: now.MS + 2}
				sent = append(sent, trialRequest(highest, confirmed, ends[highest]))
			case "confirm":
				confirmed, sent = highest, append(sent, networkRequest(highest))
				delete(ends, highest)
			case "deliver":
				r := sent[len(sent)-1-rapid.IntRange(0, len(sent)-1).Draw(rt, "which")]
				if next, err := s.take(r, now, true); err == nil {
					if s = next; r.Trial == nil {
						acked = r.Generation
					}
				}
			case "time":
				now.MS++
			case "restart":
				data, err := encodeState(s)
				if err != nil {
					rt.Fatal(err)
				}
				s, now = must(t)(decodeState(data)), wire.SledClock{Process: now.Process + "p"}
			}
			if s.trial != nil && s.trial.until.Milliseconds() <= now.MS {
				s = s.goBack(s.network.generation, "time", true)
			}
			if end, on := ends[s.written]; on && (end.Process != now.Process || end.MS <= now.MS) {
				rt.Fatalf("generation %d is in force after its time", s.written)
			}
			if s.written < acked {
				rt.Fatalf("the confirmation of %d was acked, and %d is in force", acked, s.written)
			}
		}
	})
}

func TestTrial_GoesBack(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		command string // for the trial
		within  time.Duration
		then    func(*fleet)
	}{
		"its command fails": {command: "false", within: time.Hour},
		"its command hangs": {command: "sleep 600", within: 3 * time.Second},
		"it is stopped":     {command: "true", within: time.Hour, then: func(f *fleet) { f.down(board(1)) }},
		"its disk is full": {command: "true", within: 3 * time.Second, then: func(f *fleet) {
			if err := os.Mkdir(filepath.Join(f.dirs[board(1)], stateFile+newSuffix), 0o700); err != nil {
				f.t.Log(err) // it is going back just now
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f, did := newFleet(t, 1), filepath.Join(t.TempDir(), "did")
			f.config = func(s *Sled) {
				s.OnNetwork = "printf $MUSTER_GENERATION >> " + did + "; test $MUSTER_GENERATION = 1 || " + x.command
			}
			f.up(board(1))
			f.must(board(1), wire.SledNetwork, networkRequest(1), nil)
			var id wire.Identity
			f.must(board(1), wire.SledIdentity, wire.SledAsker{}, &id)
			id.Clock.MS += x.within.Milliseconds()
			err := f.ask(board(1), wire.SledNetwork, trialRequest(2, 1, *id.Clock), nil)
			if x.then != nil {
				x.then(f)
			} else if again := f.ask(board(1), wire.SledNetwork, trialRequest(2, 1, *id.Clock), nil); err == nil || code(again) != wire.StaleGeneration {
				t.Errorf("the trial: %v; once more: %v", err, again)
			}
			natstest.Eventually(t, patience, "it is back", func() bool {
				text, _ := os.ReadFile(did)
				return strings.HasPrefix(string(text), "121")
			})
		})
	}
}

// While a command is slow to end, the one that goes back waits for its turn. However often a reset is repeated, it does not come between.
func TestTrial_GoesBackBeforeARepeatedReset(t *testing.T) {
	t.Parallel()
	s, out := newSled(t, t.TempDir(), board(1), &journal{}), t.TempDir()
	s.OnNetwork = inDir(out, "printf $MUSTER_GENERATION >> did")
	s.state.Store(must(t)(member(t).take(trialRequest(2, 1, wire.SledClock{MS: 1}), wire.SledClock{}, true)))
	reset := func(within time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), within)
		defer cancel()
		_, err := s.reset(ctx, &runtime.Request[wire.SledForget]{Body: wire.SledForget{RackID: rack}})
		return err
	}
	s.hooks.lane.Lock()
	for i := range 2 {
		if err := reset(100 * time.Millisecond); code(err) != wire.DeadlineExceeded {
			t.Errorf("reset %d: %v", i, err)
		}
	}
	s.hooks.lane.Unlock()
	s.hooks.work.Wait()
	if err := reset(patience); err != nil || read(t, out, "did") != "1" || s.state.Load().rack != "" {
		t.Errorf("the last reset: %v; written: %q; rack: %q", err, read(t, out, "did"), s.state.Load().rack)
	}
}
