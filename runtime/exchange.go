package runtime

import (
	"sync/atomic"
	"time"

	"muster/runtime/link"
	"muster/runtime/payload"
	"muster/runtime/pulse"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// An exchange is one invocation of an op's handler, from the incoming message to its single outcome.
// The message is either a request with a waiting caller or a trigger. The two differ only in their
// responder, which delivers the outcome.
type exchange struct {
	service   *Service
	link      *link.Link // has received the request; nil for a trigger
	path      string     // the part of the subject that names the function
	responder responder
	op        *Op
	metrics   *opMetrics
	in        spec.Inbound
	ctx       requestContext
	endSpan   func(*wire.Error) // nil if tracing is disabled
	replied   atomic.Bool       // the outcome was delivered, possibly as a timeout
	returned  atomic.Bool       // the handler has produced its result
}

// start serves the exchange on the calling goroutine if it is cheap (runsInline), and otherwise on
// a new one.
func (x *exchange) start() {
	if x.runsInline() {
		x.serve()
		return
	}
	go x.serve()
}

// maxInlineBody is the size in bytes of the largest body that is decoded on the goroutine that
// receives messages.
const maxInlineBody = 4 << 10

// runsInline reports whether the exchange is cheap enough to run on the goroutine that receives
// messages. That requires a small body and a "hot" op, whose handler never blocks.
func (x *exchange) runsInline() bool { return x.op.Hot() && len(x.in.Data) <= maxInlineBody }

// serve runs the handler and converts a panic into an error. Even if the handler never
// returns, the service's deadline tracker calls timeOut before the caller's deadline.
func (x *exchange) serve() {
	if err := store.CatchPanic(x.handle); err != nil {
		x.done(nil, err)
	}
}

// handle parses the message, sets its deadlines and calls the handler, which passes its result to
// x.done. It returns an error only if the handler was not called.
func (x *exchange) handle() error {
	in := &x.in
	if err := in.Parse(x.path, x.op); err != nil {
		return err
	}

	in.Level = x.service.bus.Level()
	if err := in.Level.Outdated(); err != nil {
		return err
	}

	// The handler's context ends at the soft deadline, and timeOut is called at the hard one. Both
	// precede the caller's timeout, so that an error reply still arrives in time. sweepEvery is the
	// interval at which deadlines are checked.
	margin := min(max(in.Timeout/10, min(in.Timeout/2, 2*sweepEvery)), 200*time.Millisecond)
	end := in.Arrived.Add(in.Timeout)
	x.ctx.soft, x.ctx.hard, x.ctx.owner = end.Add(-margin), end.Add(-margin/4), x
	// Go's monotonic clock stops while the machine is suspended. Record the total suspend time so
	// far, so that the deadlines can take later suspends into account.
	x.ctx.suspended = pulse.Slept(in.Arrived)
	// Never start an op with side effects after the caller has timed out.
	if x.service.fn.Acts(x.op) && x.ctx.expired(time.Now()) {
		return errTooOld()
	}
	if admit := x.service.bus.admit; admit != nil && !in.Trigger && (x.op.Changes || x.op.Private) {
		if err := admit(in); err != nil {
			return err
		}
	}
	// Most inline handlers call done before Handle returns. Add an inline exchange to the deadline
	// tracker only if its handler has not done so.
	inline := x.runsInline()
	if !inline {
		x.service.deadlines.add(&x.ctx)
	}
	x.op.Handle(&x.ctx, in, x.done)
	if inline && !x.returned.Load() {
		x.service.deadlines.add(&x.ctx)
		if x.returned.Load() { // done ran concurrently, possibly before the add
			x.service.deadlines.remove(&x.ctx)
		}
	}
	return nil
}

// errTooOld rejects a request whose caller has probably timed out. After this replica or its NATS
// server has stalled, the age of queued requests is unknown and is overestimated. A request whose
// caller is still waiting may therefore be rejected too, so the error states that nothing was
// changed, which makes a retry safe.
func errTooOld() *wire.Error {
	return wire.Errorf(wire.DeadlineExceeded, "this replica or its NATS server stalled, and the request may have expired while it was queued; this attempt changed nothing").
		With("outcome", wire.NotApplied)
}

// done delivers the handler's result. Only the first call delivers anything, in case a handler
// responds twice or panics after responding. Every panic is counted in the metrics, even on a later
// call.
func (x *exchange) done(reply any, err error) {
	x.metrics.countPanic(err)
	if !x.returned.CompareAndSwap(false, true) {
		return
	}
	if observe := x.service.bus.observe; observe != nil && (x.op.Changes || x.op.Restricted || x.op.Private) {
		var failure *wire.Error
		if err != nil {
			failure = x.requestOutcome(wire.AsError(err))
		}
		observe(&x.ctx, x.path, x.op, &x.in, reply, failure)
	}
	if err != nil {
		x.fail(err)
	} else {
		x.responder.succeed(x, reply)
	}
	x.service.deadlines.remove(&x.ctx)
	x.responder.release(x)
}

// owned reports whether this replica is still responsible for the exchange. It becomes false when a
// trigger may have been redelivered to another replica.
func (x *exchange) owned() bool { return x.responder.owned() }

// timeOut delivers a timeout error for a handler that has not returned by the hard deadline.
func (x *exchange) timeOut() {
	if x.replied.Load() {
		return
	}
	e := wire.Errorf(wire.DeadlineExceeded, "the request timed out; changes that were already stored are not rolled back").With("outcome", wire.Unknown)
	if !x.service.fn.Acts(x.op) {
		e = wire.Errorf(wire.DeadlineExceeded, "the request timed out before a result was available").With("outcome", wire.NotApplied)
	}
	x.fail(e)
}

// fail delivers err as the outcome, unless an outcome was already delivered.
func (x *exchange) fail(err error) {
	if x.replied.Load() {
		return
	}
	e := x.requestOutcome(wire.AsError(err))
	// If the handler rejected a field of the decoded body (in.Read is true once it is decoded), add
	// the field's position in the JSON text to the error.
	if e.Code == wire.InvalidRequest && x.in.Read {
		e = payload.WithPosition(e, x.in.Data)
	}
	x.responder.fail(x, e)
}
