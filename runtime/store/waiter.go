package store

import (
	"context"
	"sync/atomic"
	"time"

	"muster/wire"
)

// Stages of a waiter. It goes waiting → grouped → sent → (waiting after a lost race, or finished).
const (
	waiting  int32 = iota // in its key's lane
	grouped               // in a group: nothing of it is on its way
	sent                  // part of a write that may be on its way
	finished              // it has its outcome, or its caller has given up
)

// waiter is one change that waits for its outcome.
type waiter[D any] struct {
	ctx    context.Context
	from   Origin
	change Change[D]
	decide func(D, Position) (Verdict, error) // in place of change, for one that is alone in its group
	then   func(Result[D], error)             // called once, with the outcome
	stage  atomic.Int32
	lost   atomic.Bool // has lost a race before
	stop   func() bool // stops waiting for the deadline

	// Only the committer reads and writes these.
	settled bool // result and err are set
	result  Result[D]
	err     error
	changed bool       // by the attempt under way
	verdict Verdict    // of decide
	refusal error      // the change's own error in it
	sameAs  *waiter[D] // an earlier waiter of the group with the same request id

	panicked error // the change did, and is not called again
}

// apply makes its change of a copy of base.
func (w *waiter[D]) apply(doc D, base *guess[D]) {
	if w.decide == nil {
		w.changed, w.refusal = w.change(doc, base.revision)
		return
	}
	w.verdict, w.refusal = w.decide(doc, Position{Revision: base.revision, Last: base.last})
	w.changed = w.verdict.Changed || w.verdict.Removed
}

// take makes the waiter part of a group, unless its caller has given up. Likewise launch, right before the attempt.
func (w *waiter[D]) take() bool   { return w.stage.CompareAndSwap(waiting, grouped) }
func (w *waiter[D]) launch() bool { return w.stage.CompareAndSwap(grouped, sent) }

// release takes it out of an attempt that lost a race; false when its caller has given up meanwhile.
func (w *waiter[D]) release() bool {
	w.lost.Store(true)
	return w.stage.CompareAndSwap(sent, waiting) || w.stage.CompareAndSwap(grouped, waiting)
}

// awaited tells whether its caller still waits, and tells one that does not what is known.
func (w *waiter[D]) awaited() bool {
	if w.stage.Load() == finished {
		return false
	}
	if !Awaited(w.ctx) { // nobody has come round to end it
		w.giveUp()
		return false
	}
	return true
}

// writes tells whether its change is in the draft under way.
func (w *waiter[D]) writes() bool { return w.changed && w.refusal == nil && w.sameAs == nil }

// looksUp tells whether an earlier attempt's outcome is wanted in place of a refusal.
func (w *waiter[D]) looksUp() bool { return w.refusal != nil && w.from.MemoKey != "" }

// finish sets the outcome and hands it to the caller, if that still waits.
func (w *waiter[D]) finish(r Result[D], err error) {
	w.result, w.err, w.settled = r, err, true
	if w.stage.Swap(finished) != finished {
		w.stop()
		if r.Changed {
			markStored(w.ctx)
		}
		tell(w.then, r, err)
	}
}

// tell calls who waits for an outcome. One that panics on it is told that, in place of it.
func tell[D any](then func(Result[D], error), r Result[D], err error) {
	if panicked := Try(func() error { then(r, err); return nil }); panicked != nil {
		then(Result[D]{}, panicked)
	}
}

// giveUp ends the wait at the caller's deadline and says what is known.
func (w *waiter[D]) giveUp() {
	var err error
	switch w.stage.Swap(finished) {
	case finished: // the outcome came just now
		return
	case sent:
		err = wire.Errorf(wire.DeadlineExceeded, "no answer from the store in time; the change may or may not be stored").
			With("outcome", wire.Unknown)
	default:
		if w.lost.Load() {
			err = wire.Errorf(wire.Contended, "other writers kept coming first; this write was not stored")
		} else {
			err = errTooLate()
		}
	}
	w.then(Result[D]{}, err)
}

func errTooLate() *wire.Error {
	return wire.Errorf(wire.DeadlineExceeded, "the deadline passed before the change was sent to the store").
		With("outcome", wire.NotApplied)
}

// AwaitedKey is the key under which a context has what knows better than its own end whether anybody waits.
type AwaitedKey struct{}

type awaiter interface{ Awaited() bool }

// Awaited tells whether anybody still waits for what is done under ctx. Ask it right before what must not be done late: a context
// is ended by a timer, and in a process that was stopped for a while everything goes on at once, the timers too.
// [Store.Update] asks before it writes. What is to be done whoever waits, such as taking back what was stored in vain, begins with
// [context.Background]: [context.WithoutCancel] keeps what is known of who waits.
func Awaited(ctx context.Context) bool {
	if a, ok := ctx.(awaiter); ok {
		return a.Awaited()
	}
	if ctx.Err() != nil {
		return false
	}
	if end, limited := ctx.Deadline(); limited && !time.Now().Before(end) {
		return false
	}
	a, ok := ctx.Value(AwaitedKey{}).(awaiter)
	return !ok || a.Awaited()
}

// markStored records on the request behind ctx, if any, that one of its changes is stored. A later
// failure of that request must not be reported as not_applied.
func markStored(ctx context.Context) {
	if request, ok := ctx.Value(AwaitedKey{}).(interface{ MarkStored() }); ok {
		request.MarkStored()
	}
}

// While returns a context under which [Awaited] holds only while still does. It does not end when that ceases.
func While(ctx context.Context, still func() bool) context.Context { return while{ctx, still} }

type while struct {
	context.Context
	still func() bool
}

func (w while) Awaited() bool { return w.still() && Awaited(w.Context) }

// Value implements [context.Context].
func (w while) Value(key any) any {
	if key == (AwaitedKey{}) {
		return w
	}
	return w.Context.Value(key)
}
