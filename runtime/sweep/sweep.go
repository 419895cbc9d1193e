// Package sweep enforces timeouts on many short operations with a single goroutine that scans them
// periodically. A timer per operation would cost more than most of the operations do.
package sweep

import (
	"sync"
	"time"
)

// Sweeper periodically scans a set of pending operations that its owner maintains. Its goroutine
// runs only while the set is not empty.
type Sweeper struct {
	interval time.Duration
	lock     sync.Locker // the owner's lock; guards the owner's set and the field running
	collect  func(now time.Time) (expired []func(), pending bool)
	running  bool
}

// New returns a sweeper that calls collect every interval, with lock held. collect removes the
// expired operations from the set and returns a timeout action for each, which the sweeper runs
// after it releases the lock. pending reports whether any operations remain.
func New(interval time.Duration, lock sync.Locker, collect func(now time.Time) (expired []func(), pending bool)) *Sweeper {
	return &Sweeper{interval: interval, lock: lock, collect: collect}
}

// Begin starts the sweeper unless it is already running. Call it with the lock held whenever an
// operation is added.
func (s *Sweeper) Begin() {
	if !s.running {
		s.running = true
		go s.run()
	}
}

func (s *Sweeper) run() {
	for pending := true; pending; {
		time.Sleep(s.interval)
		var expired []func()
		s.lock.Lock()
		expired, pending = s.collect(time.Now())
		s.running = pending
		s.lock.Unlock()
		for _, action := range expired {
			action()
		}
	}
}
