package pulse

import (
	"sync"
	"time"
)

// awakeClock is a clock that pauses while this process is stalled, that is, stopped or suspended.
// This process uses it to time how long other processes have been silent, so that it does not
// mistake its own stall for their silence. All arguments named now are [Uptime] values.
type awakeClock struct {
	mu       sync.Mutex
	lastTick time.Duration // 0 before the first tick
	stalled  time.Duration // total duration of the stalls before lastTick
}

// tick records that the process is running. It must be called at intervals well below pingInterval
// (one second).
func (a *awakeClock) tick(now time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stalled += a.currentStall(now)
	a.lastTick = now
}

// at returns the clock's reading: now minus all time spent in stalls.
func (a *awakeClock) at(now time.Duration) time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return now - a.stalled - a.currentStall(now)
}

// currentStall returns the time since the last tick if that is long enough to count as a stall, and
// 0 otherwise. The threshold is above the scheduling delays of a busy machine.
func (a *awakeClock) currentStall(now time.Duration) time.Duration {
	if d := now - a.lastTick; a.lastTick != 0 && d > pingInterval {
		return d
	}
	return 0
}
