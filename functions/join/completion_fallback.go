package join

import (
	"context"
	"sync"
	"time"

	"muster/functions/join/machine"
	"muster/internal/ctxtime"
	"muster/runtime/spec"
	"muster/runtime/store"
)

// This file is a fallback for clusters whose replicas run mixed releases.
//
// After a complete request, a rack is "completing": its stored state is still awaiting_completion
// while its sleds are verified one last time. Normally a work queue delivers each revision of the
// rack's record to one replica, which calls step: one round of requests to the sleds. An older
// replica, however, finds no work in that state and acknowledges the revision, so the join would
// never finish. A replica that stores a completing rack, or finds one after a restart, therefore
// also runs step itself once the record has had the same revision for completionGrace. Concurrent
// steps on a rack are safe.

const (
	completionQueue = 1024                   // capacity of function.completions
	completionGrace = 250 * time.Millisecond // head start of the work queue on each revision
)

// ensureCompletion passes the rack to watchCompletions if it is completing. It never blocks: if the
// channel is full, the rack is left to the work queue.
func (f *function) ensureCompletion(rack string, r *machine.Record) {
	if !r.Completing() {
		return
	}
	select {
	case f.completions <- rack:
	default:
	}
}

// watchCompletions runs at most one driveCompletion per rack, until ctx ends.
func (f *function) watchCompletions(ctx context.Context) {
	var drivers sync.WaitGroup
	defer drivers.Wait()
	var driven sync.Map
	for {
		select {
		case <-ctx.Done():
			return
		case rack := <-f.completions:
			if _, running := driven.LoadOrStore(rack, true); running {
				continue
			}
			drivers.Go(func() {
				defer driven.Delete(rack)
				if err := store.CatchPanic(func() error { f.driveCompletion(ctx, rack); return nil }); err != nil {
					f.log.Error("cannot complete the join", "rack", rack, "cause", err)
				}
			})
		}
	}
}

// driveCompletion calls step for as long as the rack is completing. It stops if an operator resets
// the rack, which abandons the join.
func (f *function) driveCompletion(ctx context.Context, rack string) {
	var attempt spec.Attempt // the number of tries (N) and the time spent (Age) on one revision
	for wait := time.Duration(0); ctxtime.Sleep(ctx, wait); {
		view, err := f.racks.View(ctx, rack)
		switch {
		case err != nil:
			wait = machine.Retry(attempt.N) // exponential backoff
			attempt.N++
		case !view.Doc.Completing() || view.Doc.Resetting:
			return
		case view.Revision != attempt.Revision:
			attempt, wait = spec.Attempt{Revision: view.Revision}, completionGrace
		default:
			// step uses Age to judge how long a sled has been unresponsive. Age sums bounded
			// intervals instead of measuring elapsed time, so that a stall of this process does not
			// count against the sled.
			attempt.Age += wait
			started := f.Now()
			wait = max(f.step(ctx, rack, attempt).Wait, completePollInitial)
			attempt.Age += min(f.Now().Sub(started), sledTimeout)
			attempt.N++
		}
	}
}
