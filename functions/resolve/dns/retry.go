package dns

import (
	"time"

	"muster/runtime/backoff"
)

// The wait after a failed DNS query doubles from firstRetry to longestRetry. During a long DNS
// outage, each name is therefore queried about every 10 s, a tenth of [Client]'s rate limit, and
// recovery is noticed within that time.
const (
	firstRetry   = time.Second
	longestRetry = 10 * time.Second
)

// maxJitter is the most that is added to a TTL, so that the queries for services that were defined
// together do not stay in lockstep. It is small because the answer is already overdue when its TTL
// ends.
const maxJitter = 250 * time.Millisecond

// Next returns how long to wait after result r before repeating the SRV query with [Client.Ask].
// failures is the number of consecutive Partial or Failure results, including r. rand is a random
// number in [0, 1).
//
// An Answer is refreshed just after its TTL ends, and an Empty or Absent result just before. After
// failures, the wait grows from 1 s to 10 s, but a Partial result waits no longer than its TTL plus
// jitter. The wait may be 0; that is safe because the Client enforces its own rate limit.
func Next(r Result, failures int, rand float64) time.Duration {
	left := max(0, r.TTL-r.Took)
	switch r.Outcome {
	case Answer:
		return left + fraction(min(maxJitter, r.TTL/10), rand)
	case Empty, Absent: // the TTL is at most 5 s
		return left - fraction(left/10, rand)
	case Partial:
		return min(left, retryDelay(failures, rand)) + fraction(min(maxJitter, r.TTL/10), rand)
	case Failure:
	}
	return retryDelay(failures, rand)
}

// retryDelay returns between 75% and 100% of the exponential backoff.
func retryDelay(failures int, rand float64) time.Duration {
	wait := backoff.After(failures-1, firstRetry, longestRetry)
	return wait - fraction(wait/4, rand)
}

func fraction(d time.Duration, rand float64) time.Duration { return time.Duration(float64(d) * rand) }
