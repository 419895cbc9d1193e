package trigger

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"muster/internal/lanes"
	"muster/runtime/spec"
)

// This file makes the triggers of a custom function wait for their turn. Its handlers may be slow, so
// triggers that all began on arrival would time out together.

// Limits on the triggers that a replica holds besides those in its puller's slots. They let it reach the
// triggers behind those of a busy key. Each needs heartbeats.
const (
	maxLookahead      = 4096
	maxLookaheadBytes = 32 << 20
)

// pausedDelay outlasts the pull requests that were sent before a pause, so that a trigger which is returned
// does not use up its deliveries.
const pausedDelay = 6 * time.Second

// jobLimits apply to each destination of a function's jobs.
var jobLimits = lanes.Limits{Turns: maxConcurrent, Batch: 1}

// turns holds the triggers that wait. Triggers.mu guards its fields.
type turns struct {
	runners        map[string]*lanes.Runner[*Delivery] // by destination; "" is for the function's records
	lookahead      int
	lookaheadBytes int
}

// request is a decoded trigger.
type request struct {
	op *spec.Op
	in *spec.Inbound
}

// enqueue adds a trigger to the lane of its key, or to the queue of its destination if it is a job.
func (t *Triggers) enqueue(d *Delivery, r request) {
	destination, lane, limits := "", d.Subject[strings.LastIndexByte(d.Subject, '.')+1:], lanes.Records
	if r.op.Destination != nil {
		destination, lane, limits = r.op.Destination(r.in.Data), "", jobLimits
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	runner := t.turns.runners[destination]
	if runner == nil {
		runner = lanes.NewRunner(t.fn.Name, limits, t.takeTurn)
		t.turns.runners[destination] = runner
	}

	// The first trigger of each key keeps its slot, so a backlog on many keys stays in the stream.
	hasRoom := t.turns.lookahead < maxLookahead && t.turns.lookaheadBytes < maxLookaheadBytes
	if hasRoom && (lane == "" || runner.Has(lane)) {
		d.isLookahead = true
		t.turns.lookahead++
		t.turns.lookaheadBytes += len(d.Data)
		d.puller.Release()
	}

	d.waiting.Store(&r)
	runner.Add(lane, &lanes.Item[*Delivery]{Value: d}, time.Time{})
}

// takeTurn starts triggers in order, and waits for their outcomes. JetStream redelivers those that fail.
func (t *Triggers) takeTurn(_ string, deliveries []*Delivery) lanes.Result {
	var outcomes sync.WaitGroup
	for _, d := range deliveries {
		r := d.waiting.Swap(nil)
		if r == nil { // requeueWaiting has taken it
			continue
		}
		outcomes.Add(1)
		d.turn = &outcomes
		r.in.Arrived = time.Now()

		switch e := d.checkLimits(r.op, r.in, r.in.Arrived); {
		case !d.Owned():
			d.finish()
		case t.fn.Paused != nil && t.fn.Paused():
			d.Nak(pausedDelay)
			d.finish()
		case e != nil: // it has expired while it waited
			d.deadLetter(e)
		default:
			t.serve(r.op, r.in, d)
		}
	}

	outcomes.Wait()
	return lanes.Result{Finished: len(deliveries)}
}

// release makes room for another trigger. It is called once for each delivery.
func (d *Delivery) release() {
	if d.turn != nil {
		d.turn.Done()
	}
	if !d.isLookahead {
		d.puller.Release()
		return
	}

	t := d.triggers
	t.mu.Lock()
	defer t.mu.Unlock()
	t.turns.lookahead--
	t.turns.lookaheadBytes -= len(d.Data)
}

// requeueWaiting returns the triggers whose turn has not come to the stream, in their order. It is called on
// shutdown.
func (t *Triggers) requeueWaiting() {
	t.mu.Lock()
	all := slices.Collect(maps.Keys(t.active))
	t.mu.Unlock()

	all = slices.DeleteFunc(all, func(d *Delivery) bool { return d.waiting.Swap(nil) == nil })
	slices.SortFunc(all, func(a, b *Delivery) int { return cmp.Compare(a.Seq, b.Seq) })
	for _, d := range all {
		d.Nak(0)
		d.finish()
	}
}
