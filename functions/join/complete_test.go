package join

import (
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"muster/functions/join/machine"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// A complete request with an ID is applied once. A retry that arrives after the rack was reset and
// started again gets the first reply, and does not seal the new join.
func TestComplete_RetryDoesNotSealANewJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &function{Deps: Deps{Racks: store.NewMemory(wire.BucketRacks)}, log: slog.New(slog.DiscardHandler)}
		f.racks = store.New(f.Racks, machine.Codec, store.Config{})
		await := func(id string, generation uint64) {
			t.Helper()
			if _, err := f.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) {
				*r = machine.Record{Kind: machine.ByJoin, ID: id, State: machine.AwaitingCompletion, Accepted: generation, Written: generation}
				return true, nil
			}); err != nil {
				t.Fatal(err)
			}
		}
		driver := func() { // all sleds have the config
			natstest.Eventually(t, 10*time.Second, "the verification round to begin", func() bool {
				r, err := f.racks.Update(t.Context(), "r1", store.Origin{}, func(r *machine.Record, _ uint64) (bool, error) {
					if r.State != machine.ConfiguringNetwork {
						return false, nil
					}
					generation := r.Accepted
					r.State, r.Written, r.Completed = machine.Completed, generation, &generation
					return true, nil
				})
				return err == nil && r.Doc.State == machine.Completed
			})
		}
		complete := func(id string) uint64 {
			t.Helper()
			reply, err := f.complete(t.Context(), &spec.Request[struct{}]{
				IDs: []string{"r1"}, API: 2, Origin: store.Origin{RequestID: id, MemoKey: "_req.complete.r1." + id, Digest: "same"},
			})
			if err != nil {
				t.Fatal(err)
			}
			return reply.(wire.JoinCompleted).BootstoreGeneration
		}
		await("first", 3)
		var all sync.WaitGroup
		all.Go(driver)
		if got := complete("id"); got != 3 {
			t.Errorf("completed generation %d, want 3", got)
		}
		all.Wait()
		await("second", 5)
		if got := complete("id"); got != 3 {
			t.Errorf("the retry completed generation %d, the first attempt 3", got)
		}
		if now, err := f.racks.View(t.Context(), "r1"); err != nil || now.Doc.State != machine.AwaitingCompletion {
			t.Errorf("the retry changed the new join: %+v, %v", now.Doc, err)
		}
		all.Go(driver)
		defer all.Wait()
		if got := complete("another"); got != 5 {
			t.Errorf("completed generation %d, want 5", got)
		}
	})
}
