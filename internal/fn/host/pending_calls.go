package host

import (
	"context"
	"sync/atomic"
	"time"

	"muster/internal/ctxtime"
	"muster/internal/fn/core"
	"muster/internal/fn/pending"
	"muster/internal/lanes"
	"muster/internal/reserve"
	"muster/runtime/backoff"
	"muster/runtime/store"
	"muster/wire"
)

// This file has the turn of the pending keys that wait for a reply: fetches, and requests to other functions.
// The turn lasts until the outcome is stored, so calls begin no faster than their outcomes are handled.

// holdOutcomeFor is how long an outcome waits in memory for its op. It then replaces its pending key instead,
// so that a busy record does not hold up its origin.
const holdOutcomeFor = 2 * time.Second

// heldOutcome is an outcome that is not stored. The write of its op's change finishes the call's pending key,
// so a step of a chain costs one write.
type heldOutcome struct {
	work   atomic.Pointer[pending.Work] // nil once it is being stored instead
	done   chan struct{}
	failed chan struct{} // its op needs a retry
}

// callTurn makes one attempt at one call.
func (t *term) callTurn(ctx context.Context, all []loaded) lanes.Result {
	l := all[0]
	if !t.beginAttempt(l.Revision) {
		ctxtime.Sleep(ctx, pollInterval)
		return lanes.Result{}
	}
	defer t.endAttempt(l.Revision)

	in := l.Input()
	endSpan := t.startAwaitedSpan(l.Request, &in)
	result, err := t.attempt(ctx, call{Awaited: l.Request, in: in, expires: l.Created.Add(store.TriggerWindow), isFinal: true})
	endSpan(err)

	if t.mayRetry(l.Work, err) || ctx.Err() != nil {
		if ctx.Err() == nil {
			t.failed(l, err)
		}
		return lanes.Result{Failed: true}
	}
	if err != nil && wire.AsError(err).Status() >= 500 {
		t.log.Error("awaited work failed", "work", l.name(), "key", in.Key, "cause", err)
	}

	l.Trace = in.Trace
	t.deliver(ctx, l, t.sequel(l.Work, result, err))
	return lanes.Result{Finished: 1}
}

// beginAttempt returns false if another replica may be making the same attempt.
func (t *term) beginAttempt(revision uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.hasEnded() || t.isInterrupted() || !t.isTrusted() || t.runsElsewhere(revision) {
		return false
	}
	t.attempting[revision] = true
	return true
}

func (t *term) endAttempt(revision uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.attempting, revision)
}

// deliver returns once a call's key has been replaced, or when ctx ends. next is the call's sequel. deliver
// retries by itself, because another turn would repeat the call.
func (t *term) deliver(ctx context.Context, l loaded, next *core.Message) {
	var applied chan struct{}
	held := t.offer(l, next)
	if held != nil {
		applied = held.done
		select {
		case <-applied:
			return
		case <-held.failed:
		case <-t.ended:
		case <-time.After(holdOutcomeFor):
		}
	}

	for failures := 0; ; failures++ {
		err := t.storeSequel(ctx, l, next, held)
		if err == nil {
			return
		}
		if isConflict(err) {
			_, err = t.reread(ctx, l.entry)
		}
		if t.isFinished(l.entry) {
			return
		}
		if err != nil {
			t.failed(l, err)
		}

		if held != nil && held.work.Load() == nil {
			applied = nil
		}
		select {
		case <-ctx.Done():
			return
		case <-applied:
			return
		case <-time.After(backoff.After(failures, pollInterval, 2*time.Second)):
		}
	}
}

// offer queues next for its op. It returns nil if next is not for an op that can run now.
func (t *term) offer(l loaded, next *core.Message) *heldOutcome {
	if next == nil || next.Failure != nil || !next.Due.IsZero() {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	w, ok := pending.WorkOf(t.def.Name, *next)
	if !ok || t.hasEnded() {
		return nil
	}

	held := &heldOutcome{done: make(chan struct{}), failed: make(chan struct{}, 1)}
	held.work.Store(&w)
	route, lane := w.Route(t.def.Name)
	t.runnerFor(route).Add(lane, &lanes.Item[*entry]{Value: &entry{Item: l.Item, outcome: held}}, time.Time{})
	return held
}

// storeSequel makes one attempt to replace a call's key. held may be nil.
func (t *term) storeSequel(ctx context.Context, l loaded, next *core.Message, held *heldOutcome) (err error) {
	entry, err := l.replacedBy(next)
	if err != nil { // the result cannot be encoded
		entry, err = l.replacedBy(t.sequel(l.Work, nil, err))
	}
	if err != nil {
		return err
	}

	room := &spaceClaim{space: t.space}
	defer func() { room.end(err == nil) }()
	canWait := held != nil && held.work.Load() != nil && !t.hasEnded()
	if err := room.addOutcome(ctx, reserve.Outcome(l.Size, len(entry.Value), canWait)); err != nil {
		return err
	}

	if held != nil {
		held.work.Store(nil)
	}
	return t.write(ctx, entry)
}
