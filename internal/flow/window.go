// Package flow fits bulk transfers to the speed of a link. Start with [Metered] and [Window].
//
// A NATS connection is one queue in each direction, so pings and replies wait behind whatever was
// requested earlier. A server closes a connection whose pings stay unanswered for 6 s, or to which it
// cannot write for 10 s. A transfer therefore requests only what the link carries in under a second,
// and its timeouts do not count the time in which bytes arrive.
package flow

import "time"

// Window is the number of bytes that a transfer may have requested and not yet received.
type Window int

// MinWindow is the window of a transfer that begins, or begins again after a failure.
const MinWindow Window = 32 << 10

const (
	maxWindow Window = 8 << 20
	// windowTime is how long a full window takes to arrive. It exceeds the round trip of a satellite link.
	windowTime = 750 * time.Millisecond
	// maxGrowth keeps a burst, which a rate limiter may allow, from opening the window at once.
	maxGrowth = 4
)

// After returns the window after bytes have arrived, for which the link was [Busy] for the given time.
// A transfer that left the window unused does not shrink it.
func (w Window) After(bytes int, busy time.Duration) Window {
	fits := float64(bytes) * float64(windowTime) / float64(max(busy, windowTime/maxGrowth))
	next := max(Window(min(fits, float64(maxWindow))), MinWindow)
	if busy > windowTime {
		return min(w, next)
	}
	return max(w, next)
}
