package runtime

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"muster/internal/written"
	"muster/runtime/pulse"
	"muster/runtime/store"
	"muster/runtime/sweep"
)

// sweepEvery is the interval between deadline checks, and therefore the precision of deadlines.
const sweepEvery = 5 * time.Millisecond

// deadlineTracker enforces the deadlines of a service's in-flight requests. One goroutine scans all
// requests periodically, which is cheaper than a timer for each request.
type deadlineTracker struct {
	mu         sync.Mutex
	head       *requestContext // unordered doubly linked list of in-flight requests
	shutdownAt time.Time       // during shutdown, when all contexts end at the latest; otherwise zero
	sweeper    *sweep.Sweeper
}

// requestContext is the [context.Context] of one request. The context ends at the soft deadline,
// which leaves the handler time to return its own error. If the handler has not finished by the
// later hard deadline, owner.timeOut sends a timeout reply without waiting for it.
//
// Go's monotonic clock stops while the machine is suspended. Deadline checks therefore add the
// suspended time, which [pulse.Slept] measures.
type requestContext struct {
	soft, hard time.Time
	suspended  time.Duration                 // value of pulse.Slept when the deadlines were set
	done       atomic.Pointer[chan struct{}] // allocated by the first call to Done
	ended      atomic.Bool
	aborted    atomic.Bool            // ended early because the process is shutting down
	written    atomic.Bool            // the request may have changed stored state; see package written
	afterFunc  atomic.Pointer[func()] // called when the context ends
	owner      interface {
		timeOut()    // replies with a timeout error
		owned() bool // false if a trigger may have been redelivered to another replica
	}
	prev, next *requestContext
}

func newDeadlineTracker() *deadlineTracker {
	d := &deadlineTracker{}
	d.sweeper = sweep.New(sweepEvery, &d.mu, d.sweep)
	return d
}

// endBy makes the contexts of all current and future requests end no later than t. It is called on
// shutdown.
func (d *deadlineTracker) endBy(t time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.shutdownAt = t
}

// shutdownGrace is how long after shutdownAt a handler may take to return before it is timed out.
const shutdownGrace = 500 * time.Millisecond

func (d *deadlineTracker) add(c *requestContext) {
	d.mu.Lock()
	if c.next = d.head; c.next != nil {
		c.next.prev = c
	}
	d.head = c
	d.sweeper.Begin() // starts the periodic sweep unless it is running
	d.mu.Unlock()
}

// remove stops tracking a finished request and ends its context.
func (d *deadlineTracker) remove(c *requestContext) {
	d.mu.Lock()
	d.unlink(c)
	d.mu.Unlock()
	c.end()
}

// unlink removes c from the list. It is idempotent. d.mu must be held.
func (d *deadlineTracker) unlink(c *requestContext) {
	switch {
	case c.prev != nil:
		c.prev.next = c.next
	case d.head == c:
		d.head = c.next
	default:
		return
	}
	if c.next != nil {
		c.next.prev = c.prev
	}
	c.prev, c.next = nil, nil
}

// end cancels the context. It is idempotent.
func (c *requestContext) end() {
	if c.ended.CompareAndSwap(false, true) {
		if done := c.done.Swap(&closedChan); done != nil {
			close(*done)
		}
		if f := c.afterFunc.Swap(nil); f != nil {
			go (*f)()
		}
	}
}

// AfterFunc arranges for f to be called when the context ends; see [context.AfterFunc]. The context
// has one slot for a callback. Further callbacks use the standard library's slower path.
func (c *requestContext) AfterFunc(f func()) (stop func() bool) {
	p := &f
	if !c.afterFunc.CompareAndSwap(nil, p) {
		return context.AfterFunc(struct{ context.Context }{c}, f) // the wrapper hides this method
	}
	stop = func() bool { return c.afterFunc.CompareAndSwap(p, nil) }
	if c.ended.Load() && stop() {
		go f()
	}
	return stop
}

// sweep ends the contexts that are past their soft deadline or d.shutdownAt. It unlinks those past
// their hard deadline, and all of them once shutdownGrace has passed too. It is called with d.mu
// held. It returns the timeOut callbacks of the unlinked requests, to be called without the lock,
// and whether any request is still tracked.
func (d *deadlineTracker) sweep(now time.Time) (timeouts []func(), remaining bool) {
	suspended := pulse.Slept(now)
	abort := !d.shutdownAt.IsZero() && now.After(d.shutdownAt)
	graceOver := abort && now.After(d.shutdownAt.Add(shutdownGrace))
	for c := d.head; c != nil; {
		next := c.next
		if abort {
			c.aborted.Store(true)
		}
		adjustedNow := now.Add(suspended - c.suspended)
		if abort || adjustedNow.After(c.soft) {
			c.end()
		}
		if graceOver || adjustedNow.After(c.hard) {
			d.unlink(c)
			timeouts = append(timeouts, c.owner.timeOut)
		}
		c = next
	}
	return timeouts, d.head != nil
}

// Deadline returns the soft deadline.
func (c *requestContext) Deadline() (time.Time, bool) { return c.soft, true }

// Done returns a channel that is closed at the soft deadline, at the shutdown deadline or when the
// request finishes, whichever comes first.
func (c *requestContext) Done() <-chan struct{} {
	if done := c.done.Load(); done != nil {
		return *done
	}
	fresh := make(chan struct{})
	if c.done.CompareAndSwap(nil, &fresh) {
		return fresh
	}
	return *c.done.Load()
}

// closedChan is returned by Done if the context ended before the first call to Done.
var closedChan = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

// Err returns nil until the context ends. It then returns DeadlineExceeded if a shutdown ended the
// context or the soft deadline has passed by the time of the call, and otherwise Canceled.
func (c *requestContext) Err() error {
	switch {
	case !c.ended.Load():
		return nil
	case c.aborted.Load() || c.expired(time.Now()):
		return context.DeadlineExceeded
	}
	return context.Canceled
}

// expired reports whether the soft deadline has passed, even if sweep has not ended the context
// yet. When a paused process resumes, a handler may run before the next sweep.
func (c *requestContext) expired(now time.Time) bool {
	return now.Add(pulse.Slept(now) - c.suspended).After(c.soft)
}

// Awaited reports whether the request's result is still needed from this process. Package store
// calls it through [store.Awaited] before each write to a KV bucket, and skips the write if the
// request has ended, timed out or may have passed to another process.
func (c *requestContext) Awaited() bool {
	return !c.ended.Load() && !c.expired(time.Now()) && c.owner.owned()
}

// Value has values for [store.AwaitedKey] and [written.Key].
func (c *requestContext) Value(key any) any {
	switch key.(type) {
	case store.AwaitedKey:
		return c
	case written.Key:
		return &c.written
	}
	return nil
}
