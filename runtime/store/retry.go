package store

import (
	"context"
	"errors"
	"time"

	"muster/wire"
)

// An outage is reported as Unavailable within 2 s. Under overload these limits grow; see [delayOf].
const (
	attemptTimeout = 600 * time.Millisecond  // for one answer of the log
	patience       = 1400 * time.Millisecond // for all attempts of one operation
	retryEvery     = 20 * time.Millisecond
)

// delayed is a [Log] that can tell overload from an outage.
type delayed interface {
	// Delay is how late its answers currently are. It is zero while they are prompt or absent.
	Delay() time.Duration
}

func delayOf(log Log) time.Duration {
	if d, ok := log.(delayed); ok {
		return d.Delay()
	}
	return 0
}

// withAttemptTimeout limits one call of the log.
func withAttemptTimeout(ctx context.Context, log Log) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, attemptTimeout+2*delayOf(log))
}

// overdue reports whether an operation that should end at end has to give up. Under overload it gets
// four more round trips.
func overdue(log Log, end time.Time) bool { return !time.Now().Before(end.Add(4 * delayOf(log))) }

// insist calls the log until it answers or patience runs out.
func insist(ctx context.Context, log Log, ask func(context.Context) error) error {
	return insistUntil(ctx, log, time.Now().Add(patience), ask)
}

func insistUntil(ctx context.Context, log Log, end time.Time, ask func(context.Context) error) error {
	if !Awaited(ctx) {
		return errTooLate()
	}
	for first := true; ; first = false {
		attempt, cancel := context.WithTimeout(ctx, max(min(attemptTimeout, time.Until(end)), retryEvery)+2*delayOf(log))
		err := ask(attempt)
		cancel()
		if err == nil {
			return nil
		}
		if _, lost := errors.AsType[*Conflict](err); lost || isFinal(err) || errors.Is(err, ErrGone) {
			return err
		}
		if first && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			// The caller's time ran out, perhaps in lost races, before JetStream's answer was overdue.
			late := wire.Errorf(wire.DeadlineExceeded, "the deadline passed while waiting for the store").Because(err)
			return withOutcome(late.With("outcome", wire.NotApplied), errors.Is(err, ErrUnsure))
		}
		if overdue(log, end) || !Awaited(ctx) {
			return away(log, err)
		}
		time.Sleep(retryEvery)
	}
}

func isFinal(err error) bool {
	_, final := errors.AsType[*wire.Error](err)
	return final
}

// overload is a failure of a [Log] that works, but has too many writes in flight.
type overload interface {
	error
	Overloaded()
}

// away is the error for a call that the log kept failing: Busy under overload, otherwise Unavailable.
func away(log Log, cause error) *wire.Error {
	if _, ok := errors.AsType[overload](cause); ok {
		return wire.Errorf(wire.Busy, "JetStream has too many writes in flight; try again").Because(cause)
	}
	if delay := delayOf(log); delay > 0 {
		return wire.Errorf(wire.Busy, "answers from JetStream take %v; try again", delay.Round(time.Millisecond)).Because(cause)
	}
	return wire.Errorf(wire.Unavailable, "JetStream does not answer").With("reason", wire.JetStreamUnavailable).Because(cause)
}
