package sled

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

func trialRequest(generation, back uint64, until wire.SledClock) wire.SledNetworkConfig {
	r := networkRequest(generation)
	r.Trial = &wire.SledTrial{Until: until, Back: wire.RackNetwork{Generation: back, Config: r.Config}}
	return r
}

// The control plane's requests arrive in any order and any number of times, while time passes and
// the sled restarts. No trial outlives its deadline, and no acknowledged confirmation is rolled
// back.
func TestTrial_Property(t *testing.T) {
	begin := must(t)(member(t).setNetwork(networkRequest(1), true))
	property.Check(t, func(rt *rapid.T) {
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
				if next, err := s.acceptNetwork(r, now, true); err == nil {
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
			if s.trial != nil && s.trial.deadline.Milliseconds() <= now.MS {
				s = s.rollBack(s.network.generation, "time", true)
			}
			if end, on := ends[s.appliedGeneration]; on && (end.Process != now.Process || end.MS <= now.MS) {
				rt.Fatalf("generation %d is in effect after its deadline", s.appliedGeneration)
			}
			if s.appliedGeneration < acked {
				rt.Fatalf("the confirmation of %d was acked, and %d is in effect", acked, s.appliedGeneration)
			}
		}
	})
}

// trialSled is a running sled on generation 1, which is confirmed.
type trialSled struct {
	*fleet
	sled *Sled
	out  string
}

// newTrialSled starts a sled whose on-network command runs command for generations after the first.
func newTrialSled(t *testing.T, command string) *trialSled {
	t.Helper()
	f := &trialSled{fleet: newFleet(t, 1), out: t.TempDir()}
	f.config = func(s *Sled) {
		f.sled = s
		s.OnNetwork = inDir(f.out, "printf $MUSTER_GENERATION >> applied; test $MUSTER_GENERATION = 1 || "+command)
	}
	f.up(board(1))
	f.mustRequest(board(1), wire.SledNetwork, networkRequest(1), nil)
	return f
}

// trial returns the request that puts generation 2 on trial for some time from now.
func (f *trialSled) trial(lasts time.Duration) wire.SledNetworkConfig {
	var id wire.Identity
	f.mustRequest(board(1), wire.SledIdentity, wire.SledAsker{}, &id)
	id.Clock.MS += lasts.Milliseconds()
	return trialRequest(2, 1, *id.Clock)
}

// applied waits until the command has been run for these generations, in this order.
func (f *trialSled) applied(generations string) {
	f.t.Helper()
	natstest.Eventually(f.t, waitTimeout, "generations "+generations+" are applied", func() bool {
		return strings.HasPrefix(read(f.t, f.out, "applied"), generations)
	})
}

func TestTrial_RollsBackWhenItsCommandFails(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newTrialSled(t, "false")
		request := f.trial(time.Hour)
		first := f.request(board(1), wire.SledNetwork, request, nil)
		if again := f.request(board(1), wire.SledNetwork, request, nil); first == nil || code(again) != wire.StaleGeneration {
			t.Errorf("the trial: %v; its retry: %v", first, again)
		}
		f.applied("121")
	})
}

func TestTrial_RollsBackWhenTheSledStops(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newTrialSled(t, "true")
		f.mustRequest(board(1), wire.SledNetwork, f.trial(time.Hour), nil)
		f.down(board(1))
		f.applied("121")
	})
}

func TestTrial_RollsBackOnTimeThoughTheDiskIsFull(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		f := newTrialSled(t, "true")
		f.mustRequest(board(1), wire.SledNetwork, f.trial(time.Minute), nil)
		if err := os.Mkdir(filepath.Join(f.dirs[board(1)], stateFile+tempSuffix), 0o700); err != nil {
			t.Fatal(err)
		}
		for _, step := range []struct {
			after time.Duration
			want  string
		}{{time.Minute - 2*time.Millisecond, "12"}, {3 * time.Millisecond, "121"}} {
			time.Sleep(step.after)
			if got := read(t, f.out, "applied"); got != step.want {
				t.Errorf("applied generations %s, want %s", got, step.want)
			}
		}
	})
}

// A running command stops the fake clock, so this test runs in real time, and moves the deadline.
func TestTrial_RollsBackThoughItsCommandHangs(t *testing.T) {
	t.Parallel()
	f := newTrialSled(t, "exec sleep 600")
	request := f.trial(time.Hour)
	answer := make(chan error, 1)
	go func() { answer <- f.request(board(1), wire.SledNetwork, request, nil) }()
	f.applied("12")
	if err := f.sled.update(func(cur *state) (*state, error) {
		next := cur.clone()
		next.trial = &trial{fallback: cur.trial.fallback}
		return next, nil
	}); err != nil {
		t.Fatal(err)
	}
	first := <-answer
	if again := f.request(board(1), wire.SledNetwork, request, nil); first == nil || code(again) != wire.StaleGeneration {
		t.Errorf("the trial: %v; its retry: %v", first, again)
	}
	f.applied("121")
}

// The rollback is queued behind a slow command. A reset does not overtake it, however often it is
// repeated.
func TestTrial_RollsBackBeforeARepeatedReset(t *testing.T) {
	t.Parallel()
	s, out := newSled(t, t.TempDir(), board(1), &logBuffer{}), t.TempDir()
	s.OnNetwork = inDir(out, "printf $MUSTER_GENERATION >> did")
	s.state.Store(must(t)(member(t).acceptNetwork(trialRequest(2, 1, wire.SledClock{MS: 1}), wire.SledClock{}, true)))
	reset := func(within time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), within)
		defer cancel()
		_, err := s.reset(ctx, &runtime.Request[wire.SledForget]{Body: wire.SledForget{RackID: rack}})
		return err
	}
	s.hooks.execMu.Lock()
	for i := range 2 {
		if err := reset(100 * time.Millisecond); code(err) != wire.DeadlineExceeded {
			t.Errorf("reset %d: %v", i, err)
		}
	}
	s.hooks.execMu.Unlock()
	s.hooks.work.Wait()
	if err := reset(waitTimeout); err != nil || read(t, out, "did") != "1" || s.state.Load().rackID != "" {
		t.Errorf("the last reset: %v; applied: %q; rack: %q", err, read(t, out, "did"), s.state.Load().rackID)
	}
}
