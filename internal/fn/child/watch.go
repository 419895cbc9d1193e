package child

import (
	"bytes"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"muster/internal/fn/budget/fair"
)

// This file samples a process. On a system without /proc every sample is zero, which leaves only the
// limit on stalls.

const sampleIdleEvery = time.Second

// watch samples the process until it ends. It passes a sandbox's changes to report.
func (p *process) watch(report func(memory int64, isHeavy bool) (niceness int)) {
	pid := p.cmd.Process.Pid
	niceness := fair.StartNiceness

	var m meter
	var w weigher
	graceEnds := time.Duration(math.MaxInt64) // in CPU time
	for isIdle := false; p.awaitSample(isIdle); {
		current := p.phase.Load()
		u := usageOf(pid)
		u.resident -= p.baseline.Load()

		hasChanged := current != m.phase || u.cpu != m.last.cpu || u.resident != m.last.resident
		isIdle = !hasChanged && current.isOver.Load()
		u.isStarved = m.stalled > current.stall/2 && isRunnable(pid) // which reads a file for each thread

		if p.violation() == nil {
			graceEnds = u.cpu + interruptGrace
		}
		if v := m.check(current, u); v != nil {
			p.stop(v)
		}
		if u.cpu > graceEnds {
			p.signalGroup(syscall.SIGKILL)
		}

		if !p.isSandboxed || !hasChanged {
			continue
		}
		if wanted := report(privateMemory(pid), w.weigh(current, u.cpu)); wanted > niceness {
			niceness = wanted
			setNiceness(pid, niceness)
			allowPreemption(pid)
		}
	}
}

// awaitSample returns false once the process has ended.
func (p *process) awaitSample(isIdle bool) bool {
	if isIdle {
		select {
		case <-p.ended:
			return false
		case <-time.After(sampleIdleEvery):
			return true
		case <-p.begun:
		}
	}

	select {
	case <-p.ended:
		return false
	case <-time.After(sampleEvery):
		return true
	}
}

func procPath(pid int, name string) string { return "/proc/" + strconv.Itoa(pid) + "/" + name }

// procFields returns the fields of a file in /proc, after the command's name if it has one.
func procFields(path string) [][]byte {
	text, _ := os.ReadFile(path) // the process may have ended
	return bytes.Fields(text[bytes.LastIndexByte(text, ')')+1:])
}

func numberAt(fields [][]byte, i int) int64 {
	if i >= len(fields) {
		return 0
	}

	n, _ := strconv.ParseInt(string(fields[i]), 10, 64) // the kernel writes numbers there
	return n
}

func usageOf(pid int) usage {
	const clockTick = 10 * time.Millisecond // USER_HZ is 100 on all of Go's architectures
	stat := procFields(procPath(pid, "stat"))

	return usage{
		cpu:      time.Duration(numberAt(stat, 11)+numberAt(stat, 12)) * clockTick,
		resident: numberAt(stat, 21) * int64(os.Getpagesize()),
	}
}

// privateMemory leaves out the executable, which all processes share with the node.
func privateMemory(pid int) int64 {
	const resident, shared = 1, 2
	pages := procFields(procPath(pid, "statm"))

	return (numberAt(pages, resident) - numberAt(pages, shared)) * int64(os.Getpagesize())
}

// threadsOf returns the directory of each thread.
func threadsOf(pid int) []string {
	dirs, _ := filepath.Glob(procPath(pid, "task/*")) // the pattern is valid
	return dirs
}

func isRunnable(pid int) bool {
	return slices.ContainsFunc(threadsOf(pid), func(dir string) bool {
		stat := procFields(dir + "/stat")
		return len(stat) > 0 && string(stat[0]) == "R"
	})
}

// offerToOOMKiller makes the kernel kill a process before the node, if memory runs out.
func offerToOOMKiller(pid int) {
	_ = os.WriteFile(procPath(pid, "oom_score_adj"), []byte("1000"), 0) // only Linux has it
}
