// Package backoff computes exponential retry delays.
package backoff

import "time"

// maxDoublings caps the exponent. It is high enough for every delay in Muster to reach its limit,
// and low enough that those delays do not overflow a [time.Duration].
const maxDoublings = 16

// After returns the delay before a retry: initial, doubled for each earlier failure, and at most
// limit. failures excludes the most recent failure, so it is 0 for the first retry.
func After(failures int, initial, limit time.Duration) time.Duration {
	return min(initial<<min(max(failures, 0), maxDoublings), limit)
}
