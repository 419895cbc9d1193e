package child

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"muster/wire"
)

// This file watches what a process uses. It counts CPU time, because a limit on the time that passes would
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
	handling  = limits{cpu: time.Second, memory: MaxMemory * 3 / 2, stall: 3 * time.Second}
	unlimited = limits{stall: 30 * time.Second}
)

// phase lasts from one request to the next, so that a guest cannot work between them either.
type phase struct {
	limits
	isOver atomic.Bool // the guest has replied
}

func (p *process) begin(l limits) {
	p.logged.Store(0)
	p.phase.Store(&phase{limits: l})
}

// violation is the reason why a process is unusable. Its text continues a sentence about the guest.
type violation struct {
	code   wire.Code
	text   string
	isLoop bool
}

// usage is one sample of a process.
type usage struct {
	cpu      time.Duration
	resident int64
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
	if m.stalled += sampleEvery; u.cpu != m.last.cpu || current.isOver.Load() {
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

// watch samples the process until it ends.
func (p *process) watch() {
	tick := time.NewTicker(sampleEvery)
	defer tick.Stop()
	for m := (meter{}); ; {
		select {
		case <-p.ended:
			return
		case <-tick.C:
		}
		current, u := p.phase.Load(), usageOf(p.cmd.Process.Pid)
		u.resident -= p.baseline.Load()
		if v := m.check(current, u); v != nil {
			p.stop(v)
		} else if current.limits == handling && u.cpu-m.cpuFrom > slowAfter {
			lowerPriority(p.cmd.Process.Pid)
		}
	}
}

// Interrupt asks a sandbox to say where its guest is. The kill follows after interruptGrace.
const (
	Interrupt      = syscall.SIGUSR1
	interruptGrace = 100 * time.Millisecond
)

func (p *process) stop(v *violation) {
	if p.violated.CompareAndSwap(nil, v) {
		if p.isSandboxed {
			p.signalGroup(Interrupt)
		}
		time.AfterFunc(interruptGrace, func() { p.signalGroup(syscall.SIGKILL) })
	}
}

// usageOf returns the zero value if the system has no /proc, which leaves only the limit on stalls.
func usageOf(pid int) usage {
	stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:]) // those after the command's name
	if len(fields) < 22 {
		return usage{}
	}
	number := func(i int) int64 {
		n, _ := strconv.ParseInt(string(fields[i]), 10, 64) // the kernel writes numbers there
		return n
	}
	const clockTick = 10 * time.Millisecond // USER_HZ is 100 on all of Go's architectures
	return usage{time.Duration(number(11)+number(12)) * clockTick, number(21) * int64(os.Getpagesize())}
}

// slowAfter is the CPU time of one request from which a process gives way to the node. With a low priority
// from the start, ordinary handlers would be slow whenever the node is busy.
const slowAfter = 100 * time.Millisecond

// lowerPriority needs no privilege, and the limits hold without it.
func lowerPriority(group int) {
	const niceness = 5
	if own, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0); err == nil { // Linux returns 20 minus the niceness
		_ = syscall.Setpriority(syscall.PRIO_PGRP, group, 20-own+niceness)
	}
}

// offerToOOMKiller makes the kernel kill a process before the node, if memory runs out.
func offerToOOMKiller(pid int) {
	_ = os.WriteFile("/proc/"+strconv.Itoa(pid)+"/oom_score_adj", []byte("1000"), 0) // only Linux has it
}
