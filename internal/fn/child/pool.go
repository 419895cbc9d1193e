// Package child runs a guest in child processes, and kills one that exceeds its limits. Start with [Pool].
//
// No engine can be trusted to stop its guest: a recursion in wazero, or a regular expression in sobek,
// ignores an interrupt and can stall the whole process. A kill always works.
package child

import (
	"context"
	"io"
	"os/exec"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"muster/internal/fn/budget"
	"muster/internal/fn/budget/fair"
	"muster/internal/fn/protocol"
	"muster/wire"
)

// Config describes the processes of a pool.
type Config struct {
	// Command returns the command for a new process. The pool connects its standard streams.
	Command func() (*exec.Cmd, error)
	// Compiles reports whether a command begins with a long compilation. It may be nil.
	Compiles func(*exec.Cmd) bool
	// Budget is shared with other pools. If it is nil, the pool has the machine to itself.
	Budget *Budget
	// Sandboxed means that the command is from package sandbox. It then prints [Ready] once it has
	// compiled its module, and the limits on CPU time, memory and output apply.
	Sandboxed bool
	Log       func() io.Writer  // returns the destination of one process's standard error
	Fault     func(text string) // is called when a process has been lost, or could not start; may be nil
}

const (
	maxProcesses = 4
	// A request that has waited for growAfter gets another process. One process is faster than several for
	// ordinary handlers, but a slow handler must not hold up the other keys.
	growAfter   = 50 * time.Millisecond
	shrinkAfter = 10 * time.Second // without such a wait
	maxWait     = 2 * time.Second
	// A process that has lost much priority is replaced once it has been light for renewAfter, because
	// only a privileged user can give priority back.
	renewAfter = 10 * time.Second
)

// Pool starts a guest's processes on demand. Each handles one request at a time.
type Pool struct {
	config   Config
	budget   *Budget
	owner    fair.Owner
	lastLoop atomic.Pointer[loop]
	open     context.Context //nolint:containedctx // its end kills the processes
	close    context.CancelFunc

	// The budget's mutex guards these fields.
	slots      []*slot
	queue      fair.Queue[*waiter]
	next       *launch
	isGrowing  bool      // a command is being prepared, or a process is starting
	notBefore  time.Time // of the next start
	waitedAt   time.Time // when a request last needed another process
	failedAt   time.Time // when the node last failed to start a process; zero after a success
	unconfined string
}

// waiter is a request that waits for a process. It has a slot or a failure once done is closed.
type waiter struct {
	since   time.Time
	done    chan struct{}
	slot    *slot
	failure *wire.Error
}

func (w *waiter) refuse(failure *wire.Error) {
	w.failure = failure
	close(w.done)
}

// New returns a pool without processes.
func New(c Config) *Pool {
	b := c.Budget
	if b == nil {
		b = NewBudget(budget.Limits())
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	b.owners++
	p := &Pool{config: c, budget: b, owner: b.owners}
	p.open, p.close = context.WithCancel(context.Background())

	return p
}

// Ask implements [protocol.Guest]. The error Busy means that the handler has not run.
func (p *Pool) Ask(request protocol.Request) (protocol.Reply, error) {
	if failure := p.recall(request); failure != nil {
		return protocol.Reply{}, failure
	}

	s, failure := p.acquire(request.Key)
	if failure != nil {
		return protocol.Reply{}, failure
	}
	defer p.release(s, request.Key)

	if request.Type == protocol.TypeDescribe {
		return s.process.description, nil
	}

	reply, failure := s.process.ask(request)
	if failure == nil {
		return reply, nil
	}

	if v := s.process.violation(); v != nil && v.isLoop {
		p.lastLoop.Store(&loop{request, failure, time.Now()})
	}
	p.discard(s)
	p.fault(failure.Message)

	return reply, failure
}

// Unconfined names the kernel's protections that the latest sandbox has had to do without, or is "".
func (p *Pool) Unconfined() string {
	p.budget.mu.Lock()
	defer p.budget.mu.Unlock()

	return p.unconfined
}

// loop is a request that has used up its CPU time. A caller that gets no reply for that long sends copies.
type loop struct {
	protocol.Request
	failure *wire.Error
	at      time.Time
}

const rememberFor = 2 * time.Second

// recall returns the failure of the latest loop if r has the same input, and otherwise nil.
func (p *Pool) recall(r protocol.Request) *wire.Error {
	if l := p.lastLoop.Load(); l != nil && time.Since(l.at) < rememberFor {
		if r.ID, r.Time = l.ID, l.Time; reflect.DeepEqual(r, l.Request) {
			return l.failure
		}
	}
	return nil
}

// acquire returns a process for one request. It discards those that have ended while they were idle.
func (p *Pool) acquire(key string) (*slot, *wire.Error) {
	for began := time.Now(); ; {
		w := p.enqueue(key)
		<-w.done
		// If each new process ends at once, the request fails with the cause.
		if w.failure != nil || !w.slot.process.hasEnded() || w.slot.created.After(began) && w.slot.process.seq == 1 {
			return w.slot, w.failure
		}

		p.discard(w.slot)
		if v := w.slot.process.violation(); v != nil {
			p.fault("between two requests, the function " + v.text)
		}
	}
}

func (p *Pool) enqueue(key string) *waiter {
	p.budget.mu.Lock()
	defer p.budget.mu.Unlock()

	w := &waiter{since: time.Now(), done: make(chan struct{})}
	if p.open.Err() != nil {
		w.refuse(errClosed())
		return w
	}
	p.queue.Push(key, w)

	// The first idle process is always preferred, so that it stays in the CPU's caches.
	if i := slices.IndexFunc(p.slots, func(s *slot) bool { return s.state == fair.Idle }); i >= 0 {
		p.handOver(p.slots[i], w.since)
		return w
	}

	p.budget.waiting[p.owner] = p
	if p.queue.Len() == 1 && !p.hasReadyProcess() {
		p.budget.plan()
	}
	p.budget.schedule()

	return w
}

func errClosed() *wire.Error {
	return wire.Errorf(wire.Busy, "this version of the function has stopped; try again")
}

func (p *Pool) hasReadyProcess() bool {
	return slices.ContainsFunc(p.slots, (*slot).isReady)
}

// expire refuses the requests that have waited too long. The oldest one outwaits the start of a first
// process, to learn its outcome. The caller holds the budget's mutex.
func (p *Pool) expire(now time.Time) {
	spared := 0
	cause := "the node has no room for a process of the function"
	switch {
	case p.hasReadyProcess():
		cause = "all processes of the function are busy"
	case p.isGrowing, p.next != nil && (p.next.compiles || now.Sub(p.next.since) < maxWait/4):
		spared = 1
		cause = "the function's process is still starting"
	}

	for p.queue.Len() > spared && now.Sub(p.queue.At(spared).since) >= maxWait {
		p.queue.Remove(spared).refuse(wire.Errorf(wire.Busy, "%s; try again", cause))
	}
}

// release ends a request's use of a process.
func (p *Pool) release(s *slot, key string) {
	p.budget.mu.Lock()
	defer p.budget.mu.Unlock()

	now := time.Now()
	p.queue.Charge(key, now.Sub(s.since))

	hasOther := slices.ContainsFunc(p.slots, func(other *slot) bool { return other != s && other.isReady() })
	isSurplus := hasOther && now.Sub(p.waitedAt) > shrinkAfter
	hasRecovered := s.niceness > fair.HeavyNiceness && !s.isHeavy && now.Sub(s.heavyAt) > renewAfter
	if isSurplus || hasRecovered {
		s.stop()
	}

	// A pool with a backlog never has an idle process, so other pools get their chance here.
	if s.state == fair.Busy && len(p.budget.waiting) > 1 && now.Sub(s.offered) >= planEvery {
		s.state, s.since, s.offered = fair.Idle, now, now
		p.budget.plan()
	}

	if s.state != fair.Stopping {
		p.handOver(s, now)
	}
}

// handOver gives a free process to the next request, or leaves it idle. The caller holds the budget's
// mutex.
func (p *Pool) handOver(s *slot, now time.Time) {
	s.since = now

	switch {
	case p.open.Err() != nil:
		s.stop()
	case p.queue.Len() == 0:
		s.state = fair.Idle
	default:
		s.state = fair.Busy
		w := p.queue.Pop()
		w.slot = s
		close(w.done)
	}
}

func (p *Pool) fault(text string) {
	if p.config.Fault != nil && p.open.Err() == nil {
		p.config.Fault(text)
	}
}

// discard returns once the process has ended, and all its output is in the log.
func (p *Pool) discard(s *slot) {
	p.budget.mu.Lock()
	s.stop()
	p.budget.mu.Unlock()

	<-s.freed
}

// StopIdle stops the processes that have no request, and waits for them.
func (p *Pool) StopIdle() {
	var stopped []*slot

	p.budget.mu.Lock()
	for _, s := range p.slots {
		if s.state == fair.Idle {
			s.stop()
			stopped = append(stopped, s)
		}
	}
	p.budget.mu.Unlock()

	for _, s := range stopped {
		<-s.freed
	}
}

// Close kills all processes, which fails the running requests.
func (p *Pool) Close() {
	p.close()

	p.budget.mu.Lock()
	for p.queue.Len() > 0 {
		p.queue.Remove(0).refuse(errClosed())
	}
	p.budget.mu.Unlock()

	p.StopIdle()
}
