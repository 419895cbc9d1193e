package fair

import (
	"cmp"
	"slices"
	"time"
)

// Owner identifies one version of a function.
type Owner uint64

// State is what a process is doing.
type State int

// States of a process.
const (
	Compiling State = iota
	Starting
	Busy
	Idle
	Stopping // it has been killed, and counts until it has ended
)

// Process is an observation of a child process.
type Process struct {
	Owner   Owner
	State   State
	Memory  int64 // 0 while it compiles, for which it has a limit of its own
	IsHeavy bool  // its requests take much CPU time
	Age     time.Duration
	IdleFor time.Duration
}

// Demand asks for one more process. An owner has at most one demand.
type Demand struct {
	Owner    Owner
	Compiles bool
	Waited   time.Duration
}

// Decision says what to do now.
type Decision struct {
	Stop  []int // indexes of processes
	Start []Owner
}

const (
	// unusedAfter is the idle time after which a process is the first to go.
	unusedAfter = time.Second
	// rotateAfter is the age at which an extra process passes to an owner that has just one fewer.
	rotateAfter = 5 * time.Second
)

// stopAbove leaves room for what the processes allocate between two samples.
func (l Limits) stopAbove() int64 { return l.Memory / 4 * 3 }

// Plan keeps the processes within the limits, and serves the demands of those who have least first.
// It stops a process in the middle of its work only for lack of memory.
func Plan(l Limits, processes []Process, demands []Demand) Decision {
	p := planner{limits: l, processes: slices.Clone(processes), now: newTally(), soon: newTally()}
	for _, process := range processes {
		p.now.add(process, 1)
		if process.State != Stopping {
			p.soon.add(process, 1)
		}
	}

	for p.soon.memory > l.stopAbove() && p.soon.processes-p.soon.compilations > 1 {
		p.stop(p.largest())
	}

	byNeed := func(a, b Demand) int {
		return cmp.Or(cmp.Compare(p.now.held[a.Owner], p.now.held[b.Owner]), cmp.Compare(b.Waited, a.Waited))
	}
	for _, d := range slices.SortedStableFunc(slices.Values(demands), byNeed) {
		p.serve(d)
	}

	return p.Decision
}

type planner struct {
	Decision
	limits    Limits
	processes []Process
	now       tally
	soon      tally // once the stopping processes have ended, and their successors have started
}

func (p *planner) stop(i int) {
	p.soon.add(p.processes[i], -1)
	p.processes[i].State = Stopping
	p.Stop = append(p.Stop, i)
}

// largest returns the process to stop for its memory: an unused one, or else one of the owner that
// has most.
func (p *planner) largest() int {
	holdsMemory := func(c Process) bool { return c.State != Stopping && c.Memory > 0 }

	return p.best(holdsMemory, func(a, b Process) int {
		return cmp.Or(
			compareBools(a.IdleFor >= unusedAfter, b.IdleFor >= unusedAfter),
			cmp.Compare(p.soon.bytes[a.Owner], p.soon.bytes[b.Owner]),
			compareBools(a.State == Idle, b.State == Idle),
			cmp.Compare(a.Memory, b.Memory),
		)
	})
}

// serve starts a process for d, or makes room for a later plan to do so.
func (p *planner) serve(d Demand) {
	if !p.soon.fits(p.limits, d) {
		victim := p.best(func(c Process) bool { return p.yields(c, d) }, func(a, b Process) int {
			return cmp.Or(cmp.Compare(p.soon.held[a.Owner], p.soon.held[b.Owner]), cmp.Compare(a.IdleFor, b.IdleFor))
		})
		if victim < 0 {
			return
		}
		p.stop(victim)
	}

	next := Process{Owner: d.Owner, State: Starting}
	if d.Compiles {
		next.State = Compiling
	}
	p.soon.add(next, 1)

	if p.now.fits(p.limits, d) {
		p.now.add(next, 1)
		p.Start = append(p.Start, d.Owner)
	}
}

// yields reports whether it is fair to stop c for d, and whether that makes room.
func (p *planner) yields(c Process, d Demand) bool {
	if c.State != Idle || c.Owner == d.Owner {
		return false
	}

	has := p.soon.held[d.Owner]
	lead := p.soon.held[c.Owner] - has
	isFair := has == 0 || c.IdleFor >= unusedAfter || lead > 1 || lead == 1 && c.Age >= rotateAfter

	p.soon.add(c, -1)
	defer p.soon.add(c, 1)

	return isFair && p.soon.fits(p.limits, d)
}

// best returns the index of the greatest eligible process, or -1.
func (p *planner) best(isEligible func(Process) bool, compare func(a, b Process) int) int {
	best := -1
	for i, c := range p.processes {
		if isEligible(c) && (best < 0 || compare(c, p.processes[best]) > 0) {
			best = i
		}
	}

	return best
}

func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}

	return -1
}

// tally adds up processes.
type tally struct {
	processes, compilations int
	memory                  int64
	held                    map[Owner]int // has no zeros
	bytes                   map[Owner]int64
}

func newTally() tally { return tally{held: map[Owner]int{}, bytes: map[Owner]int64{}} }

// add counts p n times. n is 1 or -1.
func (t *tally) add(p Process, n int) {
	t.processes += n
	t.memory += int64(n) * p.Memory
	t.bytes[p.Owner] += int64(n) * p.Memory
	if p.State == Compiling {
		t.compilations += n
	}

	t.held[p.Owner] += n
	if t.held[p.Owner] == 0 {
		delete(t.held, p.Owner)
	}
}

// fits reports whether there is room for d. An owner's first process does not wait for memory,
// because those who have most must give it up.
func (t *tally) fits(l Limits, d Demand) bool {
	if t.processes >= l.Processes || d.Compiles && t.compilations >= l.Compilations {
		return false
	}

	extras := t.processes - len(t.held)

	return t.held[d.Owner] == 0 || extras < l.Extras && t.memory <= l.Memory/2
}
