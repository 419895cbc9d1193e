package trigger

import (
	"maps"
	"strconv"
	"sync"
	"time"

	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file decides when it is too late to run a trigger. A repeat is recognized by the idempotency
// record of the first attempt, so no attempt may run after that record could have expired:
//
//   - A trigger with the header Muster-Expires may have been published several times. It runs only
//     until that time.
//   - Any other trigger may wait indefinitely for its first delivery. Further deliveries run only
//     within store.TriggerWindow of that one.

// checkLimits reads the expiry time and the hop count of a trigger. It returns an error if the
// trigger must be dead-lettered instead of run. op may be nil.
func (d *Delivery) checkLimits(op *spec.Op, in *spec.Inbound, now time.Time) *wire.Error {
	if text := in.First(wire.HeaderHops); text != "" {
		var err error
		if in.Hops, err = strconv.Atoi(text); err != nil || in.Hops < 0 {
			return wire.Invalid(wire.HeaderHops, "%s must be a number", wire.HeaderHops)
		}
	}
	deadline := d.triggers.attempts.first(d, now).Add(store.TriggerWindow)
	if text := in.First(wire.HeaderExpires); text != "" {
		expires, err := time.Parse(time.RFC3339, text)
		if err != nil || expires.After(d.Stored.Add(store.TriggerIdempotencyTTL)) {
			return wire.Invalid(wire.HeaderExpires, "%s must be an RFC 3339 time, at most 24 hours ahead", wire.HeaderExpires)
		}
		d.expires, deadline = expires, expires
	}
	switch {
	case op != nil && op.ChecksLimits && d.recognizesRepeat(now):
	case in.Hops > wire.HopsMax:
		return wire.Errorf(wire.HopLimitExceeded, "a chain of more than %d sends and reactions led to this one; check the functions for a loop", wire.HopsMax)
	case now.After(deadline):
		return wire.Errorf(wire.DeadlineExceeded, "the outcome is unknown: the time for retries ended at %s, and an earlier attempt may have been applied; check before you replay it",
			deadline.UTC().Format(time.RFC3339)).With("outcome", wire.Unknown)
	}
	return nil
}

// recognizesRepeat reports whether a trigger with an expiry time cannot have been finished before, or would
// still find the idempotency record of that attempt.
func (d *Delivery) recognizesRepeat(now time.Time) bool {
	const margin = (store.TriggerIdempotencyTTL - store.TriggerWindow) / 2
	// Within its duplicate window, the stream would have dropped a second copy.
	isOnlyCopy := d.Stored.Sub(d.expires.Add(-store.TriggerWindow)) < spec.Triggers.Duplicates
	return !d.expires.IsZero() && (now.Sub(d.expires) < margin || d.Count <= 1 && isOnlyCopy)
}

// isLastAttempt reports whether a failure of this delivery is final. A trigger that would expire
// before its next delivery fails now, so that its dead letter has the real error.
func (d *Delivery) isLastAttempt(now time.Time) bool {
	if d.expires.IsZero() {
		return d.Count >= maxDeliveries
	}
	return now.Add(2 * d.retryDelay()).After(d.expires)
}

// deliveries returns the number of deliveries to record in a dead letter.
func (d *Delivery) deliveries() int {
	if d.expires.IsZero() {
		return min(d.Count, maxDeliveries)
	}
	return d.Count
}

// firstAttempts remembers when this replica received the first delivery of triggers that had waited
// long. Without it, such a trigger could not be retried at all.
type firstAttempts struct {
	mu sync.Mutex
	at map[triggerID]time.Time
}

// rememberFor outlasts maxDeliveries.
const rememberFor = time.Hour

// first returns the earliest time at which the trigger can have been attempted.
func (f *firstAttempts) first(d *Delivery, now time.Time) time.Time {
	if now.Sub(d.Stored) < store.TriggerWindow-rememberFor {
		return d.Stored
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if d.Count <= 1 {
		if f.at == nil || len(f.at) >= 10*maxAckPending {
			f.at = map[triggerID]time.Time{}
		}
		f.at[d.id()] = now
	}
	if at, isKnown := f.at[d.id()]; isKnown {
		return at
	}
	return d.Stored
}

// forget drops the triggers that must have finished by now.
func (f *firstAttempts) forget(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.at, func(_ triggerID, at time.Time) bool { return now.Sub(at) > rememberFor })
}
