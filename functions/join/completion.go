package join

import (
	"context"
	"sync"
	"time"

	"muster/functions/join/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
)

// The work queue normally drives a completing rack like any other. But a replica of an earlier
// release sees no work in awaiting_completion, and acknowledges the revision. So a replica that
// stores a completing rack, or finds one after a restart, drives it too if it makes no progress. Two
// drivers of one rack are safe.

const (
	completionQueue = 1024
	completionGrace = 250 * time.Millisecond // head start of the work queue on each revision
)

// ensureCompletion hands a completing rack to watchCompletions. It never blocks.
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
				if err := store.Try(func() error { f.driveCompletion(ctx, rack); return nil }); err != nil {
					f.log.Error("cannot complete the join", "rack", rack, "cause", err)
				}
			})
		}
	}
}

// driveCompletion steps a rack for as long as it is completing.
func (f *function) driveCompletion(ctx context.Context, rack string) {
	var attempt spec.Attempt
	for wait := time.Duration(0); sleep(ctx, wait); {
		view, err := f.racks.View(ctx, rack)
		switch {
		case err != nil:
			wait = machine.Retry(attempt.N)
			attempt.N++
		case !view.Doc.Completing() || view.Doc.Resetting:
			return
		case view.Revision != attempt.Revision:
			attempt, wait = spec.Attempt{Revision: view.Revision}, completionGrace
		default:
			// Age adds up bounded waits, so that a stall of this process is not counted as a sled's silence.
			attempt.Age += wait
			started := f.Now()
			wait = max(f.step(ctx, rack, attempt).Wait, waitFirst)
			attempt.Age += min(f.Now().Sub(started), askTimeout)
			attempt.N++
		}
	}
}

// sleep waits for d, and returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
