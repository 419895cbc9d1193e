package machine

import (
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// This file computes the waits and timeouts of the driver in package join. In the states
// Reconfiguring and Preparing, the driver polls the coordinator. A coordinator is suspect once it
// has stopped giving usable replies.
//
// The parameter age is how long this process has worked on the current revision of the record.
// Marking the coordinator as suspect writes a revision, so age then also measures how long it has
// been suspect.

// coordinatorTimeout is how long a coordinator may give no usable reply before it is replaced.
const coordinatorTimeout = 5 * time.Second

// Bounds of the exponential backoffs.
const (
	// Retrying sleds that fail or do not reply.
	retryInitial = 250 * time.Millisecond
	retryMax     = 5 * time.Second

	// Polling a healthy coordinator, which normally finishes within milliseconds.
	pollInitial = 20 * time.Millisecond
	pollMax     = 250 * time.Millisecond

	// blockedPollMax bounds the poll interval while the coordinator is blocked or unresponsive.
	blockedPollMax = time.Second

	// Choosing the next coordinator after a sled rejected the role. Each attempt writes two
	// revisions of the record, so attempts must be rate limited.
	rejectedInitial = 500 * time.Millisecond
	rejectedMax     = 10 * time.Second
)

// Pause returns how long to wait before choosing the next coordinator. The caller subtracts age.
// The result is 0 unless the last coordinator rejected the role, and doubles with each failure of
// that sled, up to rejectedMax.
func (r *Record) Pause() time.Duration {
	if !r.coordinatorRejected() {
		return 0
	}
	return backoff.After(max(r.failureCount(*r.Coordinator)-1, 0), rejectedInitial, rejectedMax)
}

// RoundTimeout returns the timeout for one round of requests, or 0 to use the driver's default.
func (r *Record) RoundTimeout(requests []SledRequest, age time.Duration) time.Duration {
	switch {
	case r.coordinatorSuspect(): // end the round when the coordinator is due to be replaced
		return max(coordinatorTimeout-age, retryInitial)
	// The round also has requests to other members, and lasts until all have replied. Keep it
	// short, so that a hung member does not delay detecting a hung coordinator.
	case (r.State == Preparing || r.State == Reconfiguring) && len(requests) > 1:
		return blockedPollMax
	}
	return 0
}

// PollDelay returns how long to wait after a round whose replies did not change the record. attempt
// counts the earlier such rounds.
func PollDelay(r *Record, replies []SledReply, attempt int, age time.Duration) time.Duration {
	switch {
	case r.State != Reconfiguring && r.State != Preparing:
		return Retry(attempt)
	case r.coordinatorSuspect():
		return min(backoff.After(attempt, retryInitial, blockedPollMax), max(coordinatorTimeout-age, pollInitial))
	}
	for _, a := range replies {
		// An error means that progress is blocked, except for Busy during a membership change, when
		// the coordinator is collecting the old shares. An identity request also indicates a delay,
		// because it is sent only to members that have not acked their share in time. In both
		// cases, poll less often.
		if a.Err != nil && (r.Change == nil || a.Err.Code != wire.Busy) || a.Op == wire.SledIdentity {
			return backoff.After(attempt, retryInitial, blockedPollMax)
		}
	}
	return backoff.After(attempt, pollInitial, pollMax)
}

// Retry returns the backoff after the given number of failed attempts.
func Retry(attempt int) time.Duration { return backoff.After(attempt, retryInitial, retryMax) }
