package child

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"muster/internal/fn/budget"
	"muster/wire"
)

// This file limits what a process uses. It counts CPU time, because a limit on the time that passes would
// kill innocent handlers on a busy node.

// limits apply to one phase of a process. A zero field is no limit.
type limits struct {
	cpu    time.Duration
	memory int64         // growth of the resident set, in bytes
	stall  time.Duration // without a reply, and without using the CPU
}

// MaxMemory is what a guest may allocate. Its process may grow by half as much again, for the engine.
const MaxMemory = 128 << 20

const maxLogged = 1 << 20 // bytes of standard error for each request

var (
	compiling = limits{cpu: 2 * time.Minute, memory: 3 << 30, stall: 30 * time.Second}
	starting  = limits{cpu: 5 * time.Second, memory: MaxMemory * 3 / 2, stall: 10 * time.Second}
	handling  = limits{cpu: budget.RequestCPU, memory: MaxMemory * 3 / 2, stall: 3 * time.Second}
	unlimited = limits{stall: 30 * time.Second}
)

// phase lasts from one request to the next, so that a guest cannot work between them either.
type phase struct {
	limits
	seq    uint64      // of the request
	isOver atomic.Bool // the guest has replied
}

func (p *process) begin(l limits) {
	p.logged.Store(0)
	p.phase.Store(&phase{limits: l, seq: p.seq})

	select {
	case p.begun <- struct{}{}:
	default:
	}
}

// violation is the reason why a process is unusable. Its text continues a sentence about the guest.
type violation struct {
	code   wire.Code
	text   string
	isLoop bool
}

// usage is one sample of a process.
type usage struct {
	cpu       time.Duration
	resident  int64
	isStarved bool // it waits for a core, which is no stall
}

const sampleEvery = 50 * time.Millisecond

// meter applies the limits to the samples of one process.
type meter struct {
	phase   *phase
	last    usage
	cpuFrom time.Duration // at the first sample of the phase
	stalled time.Duration // counted in samples, so that a suspension of this process does not add to it
}

func (m *meter) check(current *phase, u usage) *violation {
	if current != m.phase {
		m.phase, m.cpuFrom, m.stalled = current, u.cpu, 0
	}
	if !u.isStarved {
		m.stalled += sampleEvery
	}
	if u.cpu != m.last.cpu || current.isOver.Load() {
		m.stalled = 0
	}
	switch m.last = u; {
	case current.cpu > 0 && u.cpu-m.cpuFrom > current.cpu:
		return &violation{code: wire.Internal, text: fmt.Sprintf("used more than %v of CPU time", current.cpu), isLoop: true}
	case current.memory > 0 && u.resident > current.memory:
		return &violation{code: wire.Internal, text: fmt.Sprintf("used more than %d MiB of memory", current.memory*2/3>>20)}
	case current.stall > 0 && m.stalled > current.stall:
		return &violation{code: wire.Unavailable, text: fmt.Sprintf("has neither replied nor worked for %v", current.stall)}
	}
	return nil
}

// A process is heavy once it has used heavyAfter of CPU time for fewer than lightAfter requests, or
// heavyStart for its start. It is light again after that many requests within less.
const (
	heavyAfter = 100 * time.Millisecond
	heavyStart = time.Second
	lightAfter = 20
)

// weigher tells from the samples of one process whether it is heavy.
type weigher struct {
	isHeavy bool

	// The start of the current measurement. seq is 0 before the first request.
	seq uint64
	cpu time.Duration
}

func (w *weigher) weigh(current *phase, cpu time.Duration) (isHeavy bool) {
	switch {
	case current.limits == compiling: // few run at once, and loops must not hold up a deployment
		w.cpu = cpu
	case current.limits != handling:
		return cpu-w.cpu > heavyStart
	case w.seq == 0, current.seq-w.seq >= lightAfter:
		*w = weigher{false, current.seq, cpu}
	case cpu-w.cpu >= heavyAfter:
		*w = weigher{true, current.seq, cpu}
	}

	return w.isHeavy
}

// Interrupt asks a sandbox to say where its guest is. The kill follows after interruptGrace. A loop has a
// low priority, so its grace is CPU time, and it has loopGrace to use that.
const (
	Interrupt      = syscall.SIGUSR1
	interruptGrace = 100 * time.Millisecond
	loopGrace      = 3 * time.Second
)

func (p *process) stop(v *violation) {
	if !p.violated.CompareAndSwap(nil, v) {
		return
	}
	if p.isSandboxed {
		p.signalGroup(Interrupt)
	}

	grace := interruptGrace
	if v.isLoop {
		grace = loopGrace
	}
	time.AfterFunc(grace, func() { p.signalGroup(syscall.SIGKILL) })
}
