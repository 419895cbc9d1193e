package runtime

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"muster/runtime/pulse"
	"muster/runtime/store"
	"muster/runtime/sweep"
)

// sweepEvery is how precise deadlines are.
const sweepEvery = 5 * time.Millisecond

// deadlines ends the contexts of the requests under way in time.
type deadlines struct {
	mu   sync.Mutex
	head *deadline // all under way, in no order
	last time.Time // none is later than this; zero while the process does not stop
	over *sweep.Sweeper
}

// deadline is the context of one request. It ends at soft; at hard, its owner is told if it was not removed by then.
type deadline struct {
	soft, hard time.Time
	slept      time.Duration                 // of the machine, when they were set
	done       atomic.Pointer[chan struct{}] // made when somebody asks for it
	ended      atomic.Bool
	cut        atomic.Bool            // it ended before soft, because the process stops
	stored     atomic.Bool            // a store has written a change for this request
	after      atomic.Pointer[func()] // called when it ends
	owner      interface {
		late()
		holds() bool // what it is for is still its matter
	}
	prev, next *deadline
}

func newDeadlines() *deadlines {
	d := &deadlines{}
	d.over = sweep.New(sweepEvery, &d.mu, d.sweep)
	return d
}

// endBy has all requests under way end by then, whatever their callers allow.
func (d *deadlines) endBy(last time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.last = last
}

// lastWord is how long after the last deadline of all a handler may take to come back.
const lastWord = 500 * time.Millisecond

func (d *deadlines) add(c *deadline) {
	d.mu.Lock()
	if c.next = d.head; c.next != nil {
		c.next.prev = c
	}
	d.head = c
	d.over.Begin()
	d.mu.Unlock()
}

// remove forgets a request that is answered, and ends its context.
func (d *deadlines) remove(c *deadline) {
	d.mu.Lock()
	d.unlink(c)
	d.mu.Unlock()
	c.end()
}

// unlink takes c off the list; a second time it does nothing. d.mu is held.
func (d *deadlines) unlink(c *deadline) {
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

func (c *deadline) end() {
	if c.ended.CompareAndSwap(false, true) {
		if done := c.done.Swap(&closed); done != nil {
			close(*done)
		}
		if f := c.after.Swap(nil); f != nil {
			go (*f)()
		}
	}
}

// AfterFunc arranges for f to be called when the context ends, for one caller at a time; see [context.AfterFunc].
func (c *deadline) AfterFunc(f func()) (stop func() bool) {
	p := &f
	if !c.after.CompareAndSwap(nil, p) {
		return context.AfterFunc(struct{ context.Context }{c}, f) // the one place is taken
	}
	stop = func() bool { return c.after.CompareAndSwap(p, nil) }
	if c.ended.Load() && stop() {
		go f()
	}
	return stop
}

// sweep ends the contexts whose time is up, and takes out those whose owners are to be told.
func (d *deadlines) sweep(now time.Time) (late []func(), left bool) {
	asleep := pulse.Slept(now)
	cut := !d.last.IsZero() && now.After(d.last)
	gone := cut && now.After(d.last.Add(lastWord))
	for c := d.head; c != nil; {
		next := c.next
		if cut {
			c.cut.Store(true)
		}
		awake := now.Add(asleep - c.slept)
		if cut || awake.After(c.soft) {
			c.end()
		}
		if gone || awake.After(c.hard) {
			d.unlink(c)
			late = append(late, c.owner.late)
		}
		c = next
	}
	return late, d.head != nil
}

// Deadline implements [context.Context], as do the following.
func (c *deadline) Deadline() (time.Time, bool) { return c.soft, true }

// Done is closed at the deadline, and once the request is answered.
func (c *deadline) Done() <-chan struct{} {
	if done := c.done.Load(); done != nil {
		return *done
	}
	fresh := make(chan struct{})
	if c.done.CompareAndSwap(nil, &fresh) {
		return fresh
	}
	return *c.done.Load()
}

// closed stands in for a channel that nobody asked for in time.
var closed = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

// Err tells which of the two it was.
func (c *deadline) Err() error {
	switch {
	case !c.ended.Load():
		return nil
	case c.cut.Load() || c.over(time.Now()):
		return context.DeadlineExceeded
	}
	return context.Canceled
}

// over tells whether its time is up, also where nobody has come round to end it: a process that was stopped goes on everywhere
// at once.
func (c *deadline) over(now time.Time) bool { return now.Add(pulse.Slept(now) - c.slept).After(c.soft) }

// Awaited tells [store.Awaited] whether the caller still waits.
func (c *deadline) Awaited() bool { return !c.ended.Load() && !c.over(time.Now()) && c.owner.holds() }

// MarkStored is called by a store that has written a change under this context.
func (c *deadline) MarkStored() { c.stored.Store(true) }

// Value returns the deadline itself for [store.AwaitedKey], and nothing else.
func (c *deadline) Value(key any) any {
	if key == (store.AwaitedKey{}) {
		return c
	}
	return nil
}
