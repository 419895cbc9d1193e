package join

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"muster/functions/join/machine"
	"muster/internal/ctxtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// frozenRack returns a function without a work queue. Its rack r1 has sleds a, b and c, which have
// committed and written their network config. Each sled in frozen replies only after that delay.
func frozenRack(t *testing.T, state machine.State, frozen map[string]time.Duration) *function {
	t.Helper()
	started := time.Now()
	f := &function{log: slog.New(slog.DiscardHandler), requestSlots: make(chan struct{}, maxSledRequests), completions: make(chan string, 1)}
	f.Racks, f.Networks, f.Now = store.NewMemory(wire.BucketRacks), store.NewMemory(spec.Networks.Name), time.Now
	f.racks = store.New(f.Racks, machine.Codec, store.Config{})
	record := recordIn(t, state)
	record.Config, record.Written, record.LastCommitted = nil, 1, new(uint64(1))
	f.Ask = func(ctx context.Context, to wire.Baseboard, _ string, _, reply any) error {
		if !ctxtime.Sleep(ctx, frozen[to.SerialNumber]-time.Since(started)) {
			return spec.ErrSilent
		}
		switch reply := reply.(type) {
		case *wire.Identity:
			*reply = wire.Identity{Baseboard: to, RackID: &record.RackID, CommittedEpoch: record.LastCommitted}
		case *wire.SledNetworkDone:
			reply.Generation = 1
		}
		return nil
	}
	if _, err := f.storeConfig(t.Context(), "r1", 1, configOf(1)); err != nil {
		t.Fatal(err)
	}
	if err := f.updateRecord(t.Context(), "r1", func(r *machine.Record) bool { *r = *record; return true }); err != nil {
		t.Fatal(err)
	}
	return f
}

// The work queue may deliver every revision to a replica of an earlier release, which ignores it.
func TestComplete_FinishesWithoutTheWorkQueue(t *testing.T) {
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint("restart=", restart), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := frozenRack(t, machine.AwaitingCompletion, map[string]time.Duration{"c": time.Hour})
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if _, err := f.complete(ctx, &spec.Request[struct{}]{IDs: []string{"r1"}}); err == nil {
					t.Fatal("completed without verifying the sleds")
				}
				if restart {
					<-f.completions
					f.racks = store.New(f.Racks, machine.Codec, store.Config{})
					if err := newSledDiscovery(f).reconcileRack(t.Context(), "rack id", &trackedRack{name: "r1"}, nil); err != nil {
						t.Fatal(err)
					}
				}
				go f.watchCompletions(t.Context())
				for _, want := range []machine.State{machine.AwaitingCompletion, machine.Completed} {
					time.Sleep(18 * time.Second) // sled c is given 20 s
					view, err := f.racks.View(t.Context(), "r1")
					if err != nil {
						t.Fatal(err)
					}
					if got := machine.Describe("r1", view.Doc).State; got != want {
						t.Fatalf("state is %s, want %s", got, want)
					}
				}
			})
		})
	}
}

// An older replica accepts complete, a newer one takes a step, and the work queue then delivers only
// to the older one.
func TestComplete_FinishesWhenAnOlderReplicaAcceptedIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := frozenRack(t, machine.AwaitingCompletion, map[string]time.Duration{"c": 10 * time.Second})
		sealed, err := f.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) {
			changed, _, _, err := machine.Complete(r)
			return changed, err
		})
		if err != nil || !f.step(t.Context(), "r1", spec.Attempt{Revision: sealed.Revision}).Changed {
			t.Fatalf("the first step stored nothing: %v", err)
		}
		go f.watchCompletions(t.Context())
		time.Sleep(time.Minute)
		if view, err := f.racks.View(t.Context(), "r1"); err != nil || view.Doc.State != machine.Completed {
			t.Errorf("the rack is not completed: %+v, %v", view.Doc, err)
		}
	})
}
