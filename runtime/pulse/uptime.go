package pulse

import (
	"sync/atomic"
	"time"
)

var processStart = time.Now()

// Uptime returns the time from the start of the process to t, which must be a recent result of
// time.Now. Unlike Go's monotonic clock, it includes the time for which the machine was suspended.
func Uptime(t time.Time) time.Duration { return t.Sub(processStart) + Slept(t) }

// Slept returns how long the machine has been suspended since the process started. t must be a
// recent result of time.Now.
func Slept(t time.Time) time.Duration { return hostSuspension.at(t) }

var hostSuspension = newSuspendTracker(suspended)

// suspendTracker caches how long the machine has been suspended. Every request needs that value,
// and reading it takes two system calls. The tracker therefore rereads it only when the wall clock
// has moved relative to the monotonic clock, as happens after a suspension.
type suspendTracker struct {
	total      func() time.Duration // reads the time suspended since boot
	atStart    time.Duration        // result of total when the process started
	sinceStart atomic.Int64         // cached time suspended since the process started
	drift      atomic.Int64         // wall clock minus monotonic clock when sinceStart was last updated
}

func newSuspendTracker(total func() time.Duration) *suspendTracker {
	return &suspendTracker{total: total, atStart: total()}
}

// driftTolerance is how far the two clocks may diverge before the cached value is refreshed.
const driftTolerance = 20 * time.Millisecond

// at returns the time suspended between the start of the process and t.
func (s *suspendTracker) at(t time.Time) time.Duration {
	drift := t.UnixNano() - int64(t.Sub(processStart))
	if d := time.Duration(drift - s.drift.Load()); d > driftTolerance || d < -driftTolerance {
		s.sinceStart.Store(int64(s.total() - s.atStart))
		s.drift.Store(drift)
	}
	return time.Duration(s.sinceStart.Load())
}
