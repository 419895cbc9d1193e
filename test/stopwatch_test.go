package test

import (
	"sync"
	"time"

	"muster/internal/network"
)

// A machine that many share stands still at times, for seconds, and all processes with it. What the product promises within a
// time it promises on one that runs. So a clock with a beat tells how long it stood.
const (
	beat     = 20 * time.Millisecond
	longBeat = 250 * time.Millisecond // nobody waits longer for a turn on two busy cores
)

// running is how long the machine has run since the tests began.
var running = func() func() time.Duration {
	var mu sync.Mutex
	ran, last := time.Duration(0), time.Now()
	return func() time.Duration {
		if network.Replaced() { // fake time never stalls
			return time.Duration(time.Now().UnixNano())
		}
		mu.Lock()
		defer mu.Unlock()
		now := time.Now()
		ran, last = ran+min(now.Sub(last), longBeat), now
		return ran
	}
}()

func keepRunning() {
	for range time.Tick(beat) {
		running()
	}
}

// stopwatch is a moment in both times.
type stopwatch struct {
	at  time.Time
	ran time.Duration
}

func startWatch() stopwatch { return stopwatch{time.Now(), running()} }

// took is how long the machine has run since then.
func (s stopwatch) took() time.Duration { return running() - s.ran }

// stood is how long it has stood still since then.
func (s stopwatch) stood() time.Duration { return time.Since(s.at) - s.took() }
