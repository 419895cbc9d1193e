package store

import (
	"context"
	"errors"
	"time"

	"muster/wire"
)

// Timeouts for calls to a [Log], chosen so that during an outage the caller gets the error
// Unavailable within 2 s. Under overload they are extended by a multiple of the current reply delay
// (see delayReporter).
const (
	attemptTimeout = 600 * time.Millisecond  // limit for one call
	retryBudget    = 1400 * time.Millisecond // limit for all attempts of one operation
	retryInterval  = 20 * time.Millisecond
)

// delayReporter is an optional interface of a [Log] that distinguishes overload from an outage.
type delayReporter interface {
	// Delay returns how late the server's replies currently are. It is zero if replies are prompt,
	// and also if no replies arrive at all, as in an outage.
	Delay() time.Duration
}

func delayOf(log Log) time.Duration {
	if d, ok := log.(delayReporter); ok {
		return d.Delay()
	}
	return 0
}

// withAttemptTimeout returns a context for a single call to log.
func withAttemptTimeout(ctx context.Context, log Log) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, attemptTimeout+2*delayOf(log))
}

// overdue reports whether an operation has run past its deadline, extended by four times the
// current reply delay.
func overdue(log Log, deadline time.Time) bool {
	return !time.Now().Before(deadline.Add(4 * delayOf(log)))
}

// withRetries calls call until it succeeds, fails with an error that retrying cannot fix, or uses
// up retryBudget. It also stops once [Awaited] is false, which means that ctx has ended or that the
// client whose request ctx serves has stopped waiting.
func withRetries[T any](ctx context.Context, log Log, call func(context.Context) (T, error)) (T, error) {
	return withRetriesUntil(ctx, log, time.Now().Add(retryBudget), call)
}

// withRetriesUntil is like withRetries, with an explicit deadline.
func withRetriesUntil[T any](ctx context.Context, log Log, deadline time.Time, call func(context.Context) (T, error)) (result T, err error) {
	if !Awaited(ctx) {
		return result, errExpired()
	}
	for first := true; ; first = false {
		attempt, cancel := context.WithTimeout(ctx, max(min(attemptTimeout, time.Until(deadline)), retryInterval)+2*delayOf(log))
		result, err = call(attempt)
		cancel()
		// A compare-and-set conflict and a revision that is no longer stored are not retried.
		if _, conflict := errors.AsType[*Conflict](err); err == nil || conflict || isFinal(err) || errors.Is(err, ErrGone) {
			return result, err
		}
		if first && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			// The caller's deadline passed before the first attempt timed out, perhaps because
			// earlier conflicts used up the time. That is no evidence of a JetStream outage.
			timeout := wire.Errorf(wire.DeadlineExceeded, "the deadline passed while waiting for the store").Because(err)
			// After an unacknowledged write, the outcome is "unknown" instead of "not applied".
			return result, markUnknownIf(timeout.With("outcome", wire.NotApplied), errors.Is(err, ErrUnacknowledged))
		}
		if overdue(log, deadline) || !Awaited(ctx) {
			return result, unavailableError(log, err)
		}
		time.Sleep(retryInterval)
	}
}

// isFinal reports whether err is a [*wire.Error], which is passed to the caller without a retry.
func isFinal(err error) bool {
	_, final := errors.AsType[*wire.Error](err)
	return final
}

// overloadError is an error from a [Log] that is healthy but has too many writes in flight.
type overloadError interface {
	error
	Overloaded()
}

// unavailableError returns the error for a call that kept failing. Its code is Busy under overload
// and Unavailable otherwise.
func unavailableError(log Log, cause error) *wire.Error {
	if _, ok := errors.AsType[overloadError](cause); ok {
		return wire.Errorf(wire.Busy, "JetStream has too many writes in flight; try again").Because(cause)
	}
	if delay := delayOf(log); delay > 0 {
		return SlowReplies(delay, cause)
	}
	return wire.Errorf(wire.Unavailable, "JetStream does not answer").With("reason", wire.JetStreamUnavailable).Because(cause)
}

// SlowReplies returns the Busy error for a call that failed with cause while the server's replies
// were late by delay.
func SlowReplies(delay time.Duration, cause error) *wire.Error {
	return wire.Errorf(wire.Busy, "JetStream is taking %v to reply; try again", delay.Round(time.Millisecond)).Because(cause)
}
