package link

import (
	"time"

	"muster/wire"
)

// This file spreads out the work that all machines of a fleet would otherwise start at the same
// moment, such as creating JetStream consumers after a server restart. Thousands of simultaneous
// requests would block the JetStream API for minutes.

const (
	smallCrowd      = 100                   // this many machines need no spreading
	spreadPerWriter = 10 * time.Millisecond // about the time that a cluster needs to create a consumer
	maxSpread       = time.Minute
)

// crowd estimates how many machines write to the bucket that this process writes to. Each writes at
// least once per wire.ReportEvery, so their number shows in the gap between this process's revisions.
type crowd struct {
	revision uint64    // of this process's last write
	at       time.Time // when that was
	writers  float64
}

// observe records a write of this process.
func (c *crowd) observe(revision uint64, now time.Time) {
	if c.revision != 0 && revision > c.revision {
		// A short gap misses some writers, so the estimate falls only slowly.
		periods := max(float64(now.Sub(c.at))/float64(wire.ReportEvery), 1)
		c.writers = max(float64(revision-c.revision)/periods, c.writers*0.95)
	}
	c.revision, c.at = revision, now
}

func (c *crowd) spread() time.Duration {
	return min(time.Duration(max(c.writers-smallCrowd, 0))*spreadPerWriter, maxSpread)
}

// Spread returns the period over which to randomly delay work that the whole fleet may be starting
// at once. It is zero in a small fleet, and in a process that does not call [Link.Put] or
// [Link.PutAfter].
func (l *Link) Spread() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.crowd.spread()
}
