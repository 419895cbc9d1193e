package machine

import (
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// How the driver waits. Silent sleds are asked again after 250 ms, doubling to 5 s; a coordinator that is at work is asked
// often, since it takes milliseconds.
const (
	retryFirst = 250 * time.Millisecond
	retryMax   = 5 * time.Second
	pollFirst  = 20 * time.Millisecond
	pollMax    = 250 * time.Millisecond
	watchMax   = time.Second // while a coordinator is silent and may have to be replaced
	// before the next coordinator is chosen when one has refused, doubling each time that it does: an epoch is two revisions
	refusedFirst = 500 * time.Millisecond
	refusedMax   = 10 * time.Second
)

// Pause is how long a rack is left alone before the next coordinator is chosen.
func (r *Record) Pause() time.Duration {
	if !r.refused() {
		return 0
	}
	return backoff.After(max(r.failed(*r.Coordinator)-1, 0), refusedFirst, refusedMax)
}

// Patience is how long a look may take; 0 for as long as a sled may.
func (r *Record) Patience(asks []Ask, age time.Duration) time.Duration {
	switch {
	case r.watched(): // the last look ends when the coordinator is to be replaced
		return max(coordinatorSilence-age, retryFirst)
	case (r.State == Preparing || r.State == Reconfiguring) && len(asks) > 1: // a member that hangs must not hide for long that the coordinator does
		return watchMax
	}
	return 0
}

// Pace is how long to wait when nothing has changed.
func Pace(r *Record, answers []Answer, attempt int, age time.Duration) time.Duration {
	switch {
	case r.State != Reconfiguring && r.State != Preparing:
		return Retry(attempt)
	case r.watched():
		return min(backoff.After(attempt, retryFirst, watchMax), max(coordinatorSilence-age, pollFirst))
	}
	for _, a := range answers {
		if a.Err != nil && (r.Change == nil || a.Err.Code != wire.Busy) || a.Op == wire.SledIdentity { // members hold it up
			return backoff.After(attempt, retryFirst, watchMax)
		}
	}
	return backoff.After(attempt, pollFirst, pollMax)
}

// Retry is how long to wait when sleds are silent, or something else is in the way.
func Retry(attempt int) time.Duration { return backoff.After(attempt, retryFirst, retryMax) }
