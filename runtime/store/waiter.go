package store

import (
	"context"
	"sync/atomic"
	"time"

	"muster/internal/written"
	"muster/wire"
)

// This file tracks an update from the time it is queued until its caller has an outcome, and decides
// whether that caller is still waiting.

// Stages of a waiter. It normally passes through them in order, and returns to stageQueued after a
// conflict.
const (
	stageQueued   int32 = iota // in its key's queue
	stageGrouped               // selected for the next write, but not sent
	stageSent                  // part of a write that may be in flight
	stageFinished              // the caller has received an outcome or a timeout
)

// waiter is a queued change to a document, with the callback that receives its outcome. Waiters of
// one key are committed in groups, with one write per group.
type waiter[D any] struct {
	ctx    context.Context
	origin Origin // the request's ID, body hash and user
	change Change[D]
	// decide is set instead of change by [Store.UpdateAlone] and [Store.DecideThen]. Unlike change, it
	// can delete the document and write other keys.
	decide      func(D, Position) (Decision, error)
	alone       bool                   // decide may block, and needs its own revision
	callback    func(Result[D], error) // receives the outcome
	stage       atomic.Int32
	hadConflict atomic.Bool // whether an earlier write of this change hit a conflict
	throttled   atomic.Bool // whether the change had to wait for an overloaded server
	stop        func() bool // cancels the call of abandon that is scheduled for the end of ctx

	// The fields below are used only by the code that commits the group.
	hasOutcome  bool // whether result and err are set
	result      Result[D]
	err         error
	changed     bool       // whether the change modified the document in the current attempt
	decision    Decision   // result of decide in the current attempt
	rejection   error      // why the change was rejected in the current attempt; usually the error from change or decide
	duplicateOf *waiter[D] // earlier waiter in the group with the same request id and body

	rejectedAt     uint64 // revision of an idempotency record with a rejection, which this request may replace
	queue          *keyQueue[D]
	number         uint64 // in the order of arrival
	lastConcurrent uint64 // the number of the last waiter that arrived before this one had its outcome

	panicErr error // set if the change panicked; it is then not called again
}

// apply runs the waiter's change on doc, a copy of base's document, and records the result in w.
// changed is the time of the latest change to doc.
func (w *waiter[D]) apply(doc D, base *cachedDoc[D], changed time.Time) {
	if w.decide == nil {
		w.changed, w.rejection = w.change(doc, base.revision)
		return
	}
	w.decision, w.rejection = w.decide(doc, Position{Revision: base.revision, Last: base.last, Time: changed})
	w.changed = w.decision.Changed || w.decision.Removed
}

// markGrouped and markSent move w to the next stage. They return false if the caller has stopped
// waiting.
func (w *waiter[D]) markGrouped() bool { return w.stage.CompareAndSwap(stageQueued, stageGrouped) }
func (w *waiter[D]) markSent() bool    { return w.stage.CompareAndSwap(stageGrouped, stageSent) }

// markRequeued returns w to stageQueued after a conflict. It returns false if the caller has
// stopped waiting.
func (w *waiter[D]) markRequeued() bool {
	w.hadConflict.Store(true)
	return w.stage.CompareAndSwap(stageSent, stageQueued) || w.stage.CompareAndSwap(stageGrouped, stageQueued)
}

// checkActive reports whether w's caller is still waiting. If the caller's deadline has passed, it
// abandons w.
func (w *waiter[D]) checkActive() bool {
	if w.stage.Load() == stageFinished {
		return false
	}
	if !Awaited(w.ctx) { // the deadline has passed, but its timer has not abandoned w yet
		w.abandon()
		return false
	}
	return true
}

// modifiesDoc reports whether w's change modified the document in the current attempt.
func (w *waiter[D]) modifiesDoc() bool {
	return w.changed && w.rejection == nil && w.duplicateOf == nil
}

// needsOutcomeLookup reports whether w was rejected and has a request id. w may then be a retry of a
// request that already succeeded, and is rejected only because of that success. The store must look
// for the earlier outcome, and return that instead of the rejection.
func (w *waiter[D]) needsOutcomeLookup() bool { return w.rejection != nil && w.origin.MemoKey != "" }

// finish records the outcome and delivers it to the caller, if the caller is still waiting.
func (w *waiter[D]) finish(r Result[D], err error) {
	w.result, w.err, w.hasOutcome = r, err, true
	w.lastConcurrent = w.queue.arrivals.Load()
	if w.stage.Swap(stageFinished) != stageFinished {
		w.stop()
		if r.Changed || err != nil && wire.AsError(err).Details["outcome"] == wire.Unknown {
			written.Mark(w.ctx)
		}
		deliver(w.callback, r, err)
	}
}

// deliver calls callback with an outcome. If callback panics, CatchPanic recovers, and callback is called
// again with the panic as the error.
func deliver[D any](callback func(Result[D], error), r Result[D], err error) {
	if panicErr := CatchPanic(func() error { callback(r, err); return nil }); panicErr != nil {
		callback(Result[D]{}, panicErr)
	}
}

// abandon finishes w because its caller's context has ended. If a write of the change may be in
// flight, the error states that the outcome is unknown. Otherwise nothing was stored, and the error
// is Contended if an earlier write hit a conflict, Busy under overload, or else a timeout.
func (w *waiter[D]) abandon() {
	var err error
	switch w.stage.Swap(stageFinished) {
	case stageFinished: // the outcome has just been delivered
		return
	case stageSent:
		written.Mark(w.ctx)
		err = wire.Errorf(wire.DeadlineExceeded, "the store did not reply in time; the change may or may not be stored").
			With("outcome", wire.Unknown)
	default:
		if w.hadConflict.Load() {
			err = wire.Errorf(wire.Contended, "the write kept conflicting with other writers and was not stored")
		} else if w.throttled.Load() {
			err = errThrottled()
		} else {
			err = errExpired()
		}
	}
	w.callback(Result[D]{}, err)
}

func errExpired() *wire.Error {
	return wire.Errorf(wire.DeadlineExceeded, "the deadline passed before the change was sent to the store").
		With("outcome", wire.NotApplied)
}

// AwaitedKey is a context key. Its value has an Awaited() bool method that reports whether the
// caller is still waiting, and is more accurate than the context's own cancellation.
type AwaitedKey struct{}

type awaiter interface{ Awaited() bool }

// Awaited reports whether a caller is still waiting for the work that runs under ctx. Call it
// immediately before an action that must not happen late, as [Store.Update] does before each write.
// Checking ctx.Err is not enough: a context is cancelled by a timer, and when a suspended process
// resumes, other goroutines can run before the overdue timers fire.
//
// Work that must happen even without a waiting caller, such as undoing a write, must use
// [context.Background]. [context.WithoutCancel] is not enough, because it preserves the value of
// [AwaitedKey].
func Awaited(ctx context.Context) bool {
	if a, ok := ctx.(awaiter); ok {
		return a.Awaited()
	}
	if ctx.Err() != nil {
		return false
	}
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		return false
	}
	a, ok := ctx.Value(AwaitedKey{}).(awaiter)
	return !ok || a.Awaited()
}

// While returns a context for which [Awaited] additionally requires condition to return true. The
// context is not cancelled when condition becomes false.
func While(ctx context.Context, condition func() bool) context.Context {
	return conditionalContext{ctx, condition}
}

type conditionalContext struct {
	context.Context
	condition func() bool
}

func (w conditionalContext) Awaited() bool { return w.condition() && Awaited(w.Context) }

// Value implements [context.Context].
func (w conditionalContext) Value(key any) any {
	if key == (AwaitedKey{}) {
		return w
	}
	return w.Context.Value(key)
}
