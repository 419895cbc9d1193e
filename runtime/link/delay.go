package link

import "time"

// A timeout cannot tell an outage from overload. A late answer can: JetStream works, but the server,
// the network or this process is slow. So every timeout grows with the delay that was last observed.

const (
	slowAnswer = LookTimeout / 2 // a shorter delay is normal, and is ignored
	maxDelay   = 4 * time.Second // a longer delay counts as this much
	delayGrace = time.Second     // covers the pause between two polls of a bucket
)

// delay is the longest recent round trip or stall.
type delay struct {
	length time.Duration
	until  time.Time // it is forgotten then, unless it is observed again
}

// observe records a round trip or a stall that ended at now.
func (d *delay) observe(length time.Duration, now time.Time) {
	if length < slowAnswer {
		return
	}
	length = min(length, maxDelay)
	if until := now.Add(length + delayGrace); length >= d.at(now) || until.After(d.until) {
		*d = delay{length, until}
	}
}

// at returns the delay that is in force at now, or zero.
func (d *delay) at(now time.Time) time.Duration {
	if now.After(d.until) {
		return 0
	}
	return d.length
}

// Delay returns how late answers currently are. It is zero while they are prompt, and also while none
// arrive, so it is positive only under overload.
func (l *Link) Delay() time.Duration {
	if l.Requests == nil {
		return 0
	}
	l.Requests.mu.Lock()
	defer l.Requests.mu.Unlock()
	return l.Requests.currentDelay(time.Now())
}

// Timeout is [LookTimeout], extended under overload.
func (l *Link) Timeout() time.Duration { return timeoutAt(l.Delay()) }

func timeoutAt(delay time.Duration) time.Duration { return LookTimeout + 2*delay }
