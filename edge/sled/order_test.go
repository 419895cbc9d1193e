package sled

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"muster/functions/join/quorum"
	"muster/runtime"
	"muster/wire"
)

// Three sleds, whose control plane orders an epoch, asks for it, gives up and resets the rack by force. The coordinator is away from
// any step on to any other, stands still or is only slow to hear, and some lose their stores. In the end nobody belongs to the rack
// but the one that was away, and a new rack takes the others. What is sent to it meanwhile is lost, or too old when it comes: the
// runtime sees to that. An order comes late all the same.
func TestOrder_TheCoordinatorIsAwayAtAnyStep(t *testing.T) {
	const steps = 6
	for leaves := range steps {
		for back := leaves + 1; back <= steps; back++ {
			for _, wiped := range []int{0, 2} {
				t.Run(fmt.Sprintf("from %d to %d, %d lost", leaves, back, wiped), func(t *testing.T) {
					runScenario(t, 3, func(t *testing.T, w *simRack) { awayFrom(t, w, leaves, back, wiped) })
				})
			}
		}
	}
}

// awayFrom runs the scenario with the coordinator unreachable from step leaves until step back.
func awayFrom(t *testing.T, w *simRack, leaves, back, wiped int) {
	var gone atomic.Bool
	var late []quorum.Reconfigure
	o := reconfigureRequest(1, nil, boards(3)...)
	one := w.sleds[board(1)]
	direct := one.request
	one.request = func(ctx context.Context, to wire.Baseboard, op string, body, reply any) error { // it hears and says nothing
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
	forget := wire.SledForget{RackID: rack}
	plan := []func(){
		func() { send(o) },
		func() { send(wire.SledEpoch{RackID: rack, Epoch: 1}) },
		func() { send(wire.SledEpoch{RackID: rack, Epoch: 1}) },
		func() { send(forget); time.Sleep(identityTimeout) }, // silent, or not
		func() { w.do(board(2), forget); w.do(board(3), forget) },
		func() { w.do(board(2), forget); w.do(board(3), forget) },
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
	w.do(board(1), forget) // as problems advise
	w.do(board(2), quorum.Reconfigure{RackID: "anew", Epoch: 2, Threshold: 2, Members: boards(3)})
	if got := w.acked(board(2)); got != "123" {
		t.Errorf("the new rack has acks of %s", got)
	}
}
