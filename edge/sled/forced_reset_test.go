package sled

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"muster/functions/join/quorum"
	"muster/internal/testing/tier"
	"muster/runtime"
	"muster/wire"
)

// The control plane requests an epoch on three sleds, polls it, gives up and forces a reset. The
// coordinator is unreachable between any two steps, and a member may lose its store. Afterwards
// only the coordinator may still belong to the rack, and a new rack can take all three. Requests to
// the unreachable coordinator are lost, or the runtime drops them as expired, except that the
// reconfigure request arrives late.
func TestForcedReset_CoordinatorIsUnreachableAtAnyStep(t *testing.T) {
	tier.Slow(t)
	const steps = 6
	for leaves := range steps {
		for back := leaves + 1; back <= steps; back++ {
			for _, wiped := range []int{0, 2} {
				t.Run(fmt.Sprintf("from %d to %d, %d lost", leaves, back, wiped), func(t *testing.T) {
					runScenario(t, 3, func(t *testing.T, w *simRack) { runWithOutage(t, w, leaves, back, wiped) })
				})
			}
		}
	}
}

// runWithOutage runs the scenario with the coordinator unreachable from step leaves until step back.
func runWithOutage(t *testing.T, w *simRack, leaves, back, wiped int) {
	var gone atomic.Bool
	var late []quorum.Reconfigure
	o := reconfigureRequest(1, nil, boards(3)...)
	one := w.sleds[board(1)]
	direct := one.request
	one.request = func(ctx context.Context, to wire.Baseboard, op string, body, reply any) error { // its own requests are lost too
		if gone.Load() {
			<-ctx.Done()
			return runtime.ErrSilent
		}
		return direct(ctx, to, op, body, reply)
	}
	send := func(body any) {
		if r, ok := body.(quorum.Reconfigure); ok && gone.Load() {
			late = append(late, r)
		}
		if !gone.Load() {
			answer, _ := dispatch(t.Context(), one, "", body)
			if of, ok := body.(wire.SledEpoch); ok && answer != nil {
				of.Answered = answer.(quorum.CoordinatorStatus).Answered
				_, _ = dispatch(t.Context(), one, "", of)
			}
		}
		time.Sleep(time.Millisecond)
	}
	reset := wire.SledForget{RackID: rack}
	plan := []func(){
		func() { send(o) },
		func() { send(wire.SledEpoch{RackID: rack, Epoch: 1}) },
		func() { send(wire.SledEpoch{RackID: rack, Epoch: 1}) },
		func() { send(reset); time.Sleep(identityTimeout) }, // the coordinator may or may not reply
		func() { w.do(board(2), reset); w.do(board(3), reset) },
		func() { w.do(board(2), reset); w.do(board(3), reset) },
	}
	for step := 0; step <= len(plan); step++ {
		if step == leaves {
			gone.Store(true)
		}
		if step == back {
			gone.Store(false)
			for _, r := range late {
				_, _ = dispatch(t.Context(), one, "", r)
			}
		}
		if step == 2 && wiped != 0 {
			w.wipe(board(wiped))
		}
		if step < len(plan) {
			plan[step]()
		}
	}
	time.Sleep(time.Hour)
	for _, b := range boards(3)[1:] {
		if id := w.identity(b); id.RackID != nil {
			t.Fatalf("%v belongs to the rack that was reset", b)
		}
	}
	w.do(board(1), reset) // as the rack's problems tell the operator to
	w.do(board(2), quorum.Reconfigure{RackID: "second", Epoch: 2, Threshold: 2, Members: boards(3)})
	if got := w.acked(board(2)); got != "123" {
		t.Errorf("the new rack has acks of %s", got)
	}
}
