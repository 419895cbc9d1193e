package child

import (
	"os/exec"
	"time"

	"muster/internal/fn/budget/fair"
	"muster/wire"
)

// This file gets a pool more processes. They start in the background, one at a time, and a waiting
// request takes whichever process is free first.

// launch is a command that waits for room in the budget.
type launch struct {
	cmd      *exec.Cmd
	compiles bool
	since    time.Time
}

// demand returns what the pool asks of the budget. The caller holds the budget's mutex.
func (p *Pool) demand(now time.Time) (_ fair.Demand, wants bool) {
	if p.queue.Len() == 0 || p.hasReadyProcess() && now.Sub(p.queue.At(0).since) < growAfter {
		p.next = nil
		return fair.Demand{}, false
	}

	p.waitedAt = now
	if p.isGrowing || len(p.slots) >= maxProcesses || now.Before(p.notBefore) {
		return fair.Demand{}, false
	}

	if p.next == nil {
		p.isGrowing = true
		go p.prepare()
		return fair.Demand{}, false
	}

	return fair.Demand{Owner: p.owner, Compiles: p.next.compiles, Waited: now.Sub(p.next.since)}, true
}

// prepare gets the next command, which may have to download its module.
func (p *Pool) prepare() {
	cmd, err := p.config.Command()
	if err != nil {
		p.failGrowth(nil, p.startFailed(err))
		return
	}
	compiles := p.config.Compiles != nil && p.config.Compiles(cmd)

	p.budget.mu.Lock()
	defer p.budget.mu.Unlock()

	p.isGrowing = false
	if p.queue.Len() > 0 {
		p.next = &launch{cmd, compiles, time.Now()}
		p.budget.plan()
	}
}

// grow starts the prepared command. The caller holds the budget's mutex.
func (p *Pool) grow(now time.Time) {
	s := &slot{pool: p, state: fair.Starting, niceness: fair.StartNiceness, created: now, freed: make(chan struct{})}
	if p.next.compiles {
		s.state = fair.Compiling
	}
	p.slots = append(p.slots, s)
	p.budget.slots = append(p.budget.slots, s)

	cmd := p.next.cmd
	p.next = nil
	p.isGrowing = true

	go func() {
		if failure := p.boot(s, cmd); failure != nil {
			p.failGrowth(s, failure)
			return
		}

		p.budget.mu.Lock()
		defer p.budget.mu.Unlock()

		p.isGrowing = false
		if s.state != fair.Stopping {
			p.handOver(s, time.Now())
		}
	}()
}

// boot returns once the slot's process takes requests.
func (p *Pool) boot(s *slot, cmd *exec.Cmd) *wire.Error {
	proc, err := start(p.open, cmd, p.config)
	if err != nil {
		return p.startFailed(err)
	}

	p.budget.mu.Lock()
	s.process = proc
	p.failedAt = time.Time{}
	p.budget.mu.Unlock()
	go proc.watch(s.report)

	unconfined, failure := proc.awaitSandbox()
	if failure != nil {
		return failure
	}

	p.budget.mu.Lock()
	p.unconfined = unconfined
	if s.state == fair.Compiling {
		s.state = fair.Starting
	}
	p.budget.mu.Unlock()

	return proc.describe()
}

// CannotStart reports whether the pool has no process, and the node has failed to start one in the last minute.
func (p *Pool) CannotStart() bool {
	p.budget.mu.Lock()
	defer p.budget.mu.Unlock()

	return !p.hasReadyProcess() && time.Since(p.failedAt) < time.Minute
}

// startFailed records a failure that is the node's, and not the guest's.
func (p *Pool) startFailed(err error) *wire.Error {
	p.budget.mu.Lock()
	defer p.budget.mu.Unlock()

	p.failedAt = time.Now()
	return wire.Errorf(wire.Busy, "cannot start a process for the function: %v", err)
}

// failGrowth passes the failure of a start to the oldest request. s may be nil.
func (p *Pool) failGrowth(s *slot, failure *wire.Error) {
	if s != nil {
		p.discard(s)
	}
	p.fault(failure.Message)

	p.budget.mu.Lock()
	defer p.budget.mu.Unlock()

	p.isGrowing = false
	if p.queue.Len() > 0 {
		p.queue.Remove(0).refuse(failure)
	}
	p.budget.plan()
}
