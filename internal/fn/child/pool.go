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
	"sync/atomic"
	"time"

	"muster/internal/fn/protocol"
	"muster/wire"
)

// Config describes the processes of a pool.
type Config struct {
	// Command returns the command for a new process. The pool connects its standard streams.
	Command func() (*exec.Cmd, error)
	// Sandboxed means that the command is from package sandbox. It then prints an empty line once it has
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
)

// Pool starts a guest's processes on demand. Each handles one request at a time.
type Pool struct {
	config   Config
	warm     chan *process // the idle process that is used first, so that it stays in the CPU's caches
	idle     chan *process
	starting chan struct{} // has an element while a process starts
	slots    chan struct{} // has an element for each process
	waitedAt atomic.Int64  // when a request last waited for growAfter, in Unix nanoseconds
	lastLoop atomic.Pointer[loop]
	open     context.Context //nolint:containedctx // its end kills the processes
	close    context.CancelFunc
}

// New returns a pool without processes.
func New(c Config) *Pool {
	p := &Pool{
		config: c, warm: make(chan *process, 1), starting: make(chan struct{}, 1),
		idle: make(chan *process, maxProcesses), slots: make(chan struct{}, maxProcesses),
	}
	p.open, p.close = context.WithCancel(context.Background())
	return p
}

// Ask implements [protocol.Guest].
func (p *Pool) Ask(request protocol.Request) (protocol.Reply, error) {
	if failure := p.recall(request); failure != nil {
		return protocol.Reply{}, failure
	}
	proc, err := p.acquire()
	if err != nil {
		return protocol.Reply{}, err
	}
	reply, failure := proc.description, (*wire.Error)(nil)
	if request.Type != protocol.TypeDescribe {
		reply, failure = proc.ask(request)
	}
	switch {
	case failure != nil:
		if v := proc.violation(); v != nil && v.isLoop {
			p.lastLoop.Store(&loop{request, failure, time.Now()})
		}
		return reply, p.fail(proc, failure)
	case len(p.slots) > 1 && time.Since(time.Unix(0, p.waitedAt.Load())) > shrinkAfter:
		p.discard(proc)
	default:
		select {
		case p.warm <- proc:
		default:
			p.idle <- proc
		}
	}
	return reply, nil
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

// acquire returns an idle process, or a new one.
func (p *Pool) acquire() (*process, error) {
	select {
	case proc := <-p.warm:
		if p.isUsable(proc) {
			return proc, nil
		}
	default:
	}
	tick := time.NewTicker(growAfter)
	defer tick.Stop()
	for waited := time.Duration(0); waited < maxWait; {
		var proc *process
		var turn chan struct{} // nil while the request may not start a process
		if n := len(p.slots); n == 0 || waited > 0 && n < maxProcesses {
			turn = p.starting
		}
		select {
		case <-p.open.Done():
			return nil, wire.Errorf(wire.Busy, "this version of the function has stopped; try again")
		case proc = <-p.warm:
		case proc = <-p.idle:
		case turn <- struct{}{}:
			if len(p.slots) < maxProcesses && len(p.warm)+len(p.idle) == 0 {
				return p.grow()
			}
			<-p.starting
		case <-tick.C:
			waited += growAfter
			p.waitedAt.Store(time.Now().UnixNano())
		}
		if proc != nil && p.isUsable(proc) {
			return proc, nil
		}
	}
	return nil, wire.Errorf(wire.Busy, "all processes of the function are busy; try again")
}

// grow starts a process, and then ends the caller's turn to do so.
func (p *Pool) grow() (*process, error) {
	defer func() { <-p.starting }()
	p.slots <- struct{}{}
	proc, err := start(p.open, p.config)
	if err != nil {
		<-p.slots
		failure := wire.Errorf(wire.Busy, "cannot start a process for the function: %v", err)
		p.fault(failure.Message)
		return nil, failure
	} else if failure := proc.describe(); failure != nil {
		return nil, p.fail(proc, failure)
	}
	return proc, nil
}

// isUsable discards a process that has ended while it was idle.
func (p *Pool) isUsable(proc *process) bool {
	if !proc.hasEnded() {
		return true
	} else if p.discard(proc); proc.violation() != nil {
		p.fault("between two requests, the function " + proc.violation().text)
	}
	return false
}

func (p *Pool) fail(proc *process, failure *wire.Error) error {
	p.discard(proc)
	p.fault(failure.Message)
	return failure
}

func (p *Pool) fault(text string) {
	if p.config.Fault != nil && p.open.Err() == nil {
		p.config.Fault(text)
	}
}

func (p *Pool) discard(proc *process) {
	proc.kill()
	<-p.slots
}

// StopIdle stops the processes that have no request.
func (p *Pool) StopIdle() {
	for {
		select {
		case proc := <-p.warm:
			p.discard(proc)
		case proc := <-p.idle:
			p.discard(proc)
		default:
			return
		}
	}
}

// Close kills all processes, which fails the running requests.
func (p *Pool) Close() {
	p.close()
	p.StopIdle()
}
