package link

import "time"

// This file implements adaptive timeouts. A timeout alone cannot distinguish an outage from
// overload. A late reply can: it shows that JetStream works, but that the server, the network or
// this process is slow. Every timeout therefore grows with the most recently observed delay.

const (
	minDelay   = RequestTimeout / 2 // shorter delays are normal and ignored
	maxDelay   = 4 * time.Second    // longer delays are capped to this
	delayGrace = time.Second        // extra lifetime of an observation, to last until the next periodic request
)

// delay is a recently observed round-trip time or stall of this process. A new observation replaces
// it if the new one is at least as long or expires later.
type delay struct {
	length time.Duration
	until  time.Time // when the observation expires
}

// observe records a round trip or a stall that ended at now.
func (d *delay) observe(length time.Duration, now time.Time) {
	if length < minDelay {
		return
	}
	length = min(length, maxDelay)
	if until := now.Add(length + delayGrace); length >= d.at(now) || until.After(d.until) {
		*d = delay{length, until}
	}
}

// at returns the delay that applies at now, or zero if the observation has expired.
func (d *delay) at(now time.Time) time.Duration {
	if now.After(d.until) {
		return 0
	}
	return d.length
}

// Delay returns the current reply delay. It is zero when replies are prompt and also when no
// replies arrive at all, so it is positive only under overload or after a stall of this process.
func (l *Link) Delay() time.Duration {
	if l.Requests == nil { // a link that wraps another owner's connection measures nothing
		return 0
	}
	l.Requests.mu.Lock()
	defer l.Requests.mu.Unlock()
	return l.Requests.currentDelay(time.Now())
}

// Timeout returns the timeout for a simple request: [RequestTimeout], extended under overload.
func (l *Link) Timeout() time.Duration { return timeoutAt(l.Delay()) }

func timeoutAt(delay time.Duration) time.Duration { return RequestTimeout + 2*delay }
