package runtime

import (
	"sync/atomic"
	"time"

	"muster/runtime/payload"
	"muster/runtime/pulse"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// exchange is one request, or trigger, and its one answer. The two differ in their ends only.
type exchange struct {
	s        *Service
	end      end
	op       *Op
	m        *opMetrics
	in       spec.Inbound
	deadline deadline
	endSpan  func(*wire.Error) // nil without one
	answered atomic.Bool
	returned atomic.Bool
}

// serve answers a request, before its deadline whatever the handler does.
func (x *exchange) serve() {
	if err := store.Try(x.handle); err != nil {
		x.done(nil, err)
	}
}

func (x *exchange) handle() error {
	in := &x.in
	if err := in.Parse(x.s.path, x.op); err != nil {
		return err
	}
	margin := min(max(in.Timeout/10, min(in.Timeout/2, 2*sweepEvery)), 200*time.Millisecond)
	end := in.Arrived.Add(in.Timeout)
	x.deadline.soft, x.deadline.hard, x.deadline.owner = end.Add(-margin), end.Add(-margin/4), x
	x.deadline.slept = pulse.Slept(in.Arrived)
	if x.s.fn.Acts(x.op) && x.deadline.over(time.Now()) {
		return errTooOld()
	}
	quick := x.op.Hot() && len(in.Data) <= hotBody // most of these have come back when handle returns
	if !quick {
		x.s.deadlines.add(&x.deadline)
	}
	x.op.Handle(&x.deadline, in, x.done)
	if quick && !x.returned.Load() {
		x.s.deadlines.add(&x.deadline)
		if x.returned.Load() {
			x.s.deadlines.remove(&x.deadline)
		}
	}
	return nil
}

// errTooOld says that a request came when its caller had stopped waiting, as far as can be told. One whose caller waits after all, since
// it was sent a moment after this process went on, is told to ask again.
func errTooOld() *wire.Error {
	return wire.Errorf(wire.DeadlineExceeded, "this replica, or its server, stood still, and the request may be older than its time allows; this attempt changed nothing").
		With("outcome", wire.NotApplied)
}

// done takes the handler's outcome. A handler that comes back twice, or panics after it did, is heard once.
func (x *exchange) done(reply any, err error) {
	x.m.panicked(err)
	if !x.returned.CompareAndSwap(false, true) {
		return
	}
	if err != nil {
		x.fail(err)
	} else {
		x.end.succeed(x, reply)
	}
	x.s.deadlines.remove(&x.deadline)
	x.end.left(x)
}

// holds tells whether it is still in these hands.
func (x *exchange) holds() bool { return x.end.holds() }

// late answers for a handler that has not come back.
func (x *exchange) late() {
	if x.answered.Load() {
		return
	}
	e := wire.Errorf(wire.DeadlineExceeded, "not done in time; what is recorded stays").With("outcome", wire.Unknown)
	if !x.op.Changes {
		e = wire.Errorf(wire.DeadlineExceeded, "no answer was found in time").With("outcome", wire.NotApplied)
	}
	x.fail(e)
}

func (x *exchange) fail(err error) {
	if x.answered.Load() {
		return
	}
	e := x.requestOutcome(wire.AsError(err))
	if e.Code == wire.InvalidRequest && x.in.Read {
		e = payload.Pointed(e, x.in.Data)
	}
	x.end.fail(x, e)
}
