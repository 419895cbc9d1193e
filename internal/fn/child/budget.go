package child

import (
	"slices"
	"sync"
	"time"

	"muster/internal/fn/budget/fair"
	"muster/wire"
)

// This file applies the node's budget to the processes of all pools. Package fair decides.

const (
	planEvery = 25 * time.Millisecond // while requests wait
	// restartAfter keeps a pool from at once taking back the memory for which its process was stopped.
	restartAfter = time.Second
)

// Budget shares processes, their memory and compilations between pools.
type Budget struct {
	limits fair.Limits

	mu          sync.Mutex // also guards the pools and their slots
	owners      fair.Owner // the latest
	slots       []*slot
	waiting     map[fair.Owner]*Pool // includes every pool with a waiting request
	isScheduled bool                 // a timer will call plan
	stopped     uint64
}

// slot is a process's place in the budget, from before its start until it has been reaped.
type slot struct {
	pool    *Pool
	process *process // nil until it runs
	state   fair.State
	freed   chan struct{}

	memory   int64
	isHeavy  bool
	niceness int

	created time.Time
	since   time.Time // when it became busy or idle
	offered time.Time // when other pools last had the chance to take its place
	heavyAt time.Time // when it was last heavy
}

func (s *slot) isReady() bool { return s.state == fair.Busy || s.state == fair.Idle }

// NewBudget returns a budget of which nothing is used.
func NewBudget(limits fair.Limits) *Budget {
	return &Budget{limits: limits, waiting: map[fair.Owner]*Pool{}}
}

// Usage is the state of a [Budget].
type Usage struct {
	Processes, Extras, Compilations int
	Memory                          int64
	// AwaitProcess and AwaitCompilation count requests.
	AwaitProcess, AwaitCompilation int
	Stopped                        uint64 // processes that were stopped to make room, ever
}

// Usage returns the current state.
func (b *Budget) Usage() Usage {
	b.mu.Lock()
	defer b.mu.Unlock()

	u := Usage{Processes: len(b.slots), Stopped: b.stopped}
	for _, s := range b.slots {
		u.Memory += s.memory
		if s != s.pool.slots[0] {
			u.Extras++
		}
		if s.state == fair.Compiling {
			u.Compilations++
		}
	}

	for _, p := range b.waiting {
		if p.next != nil && p.next.compiles {
			u.AwaitCompilation += p.queue.Len()
		} else {
			u.AwaitProcess += p.queue.Len()
		}
	}

	return u
}

// plan stops and starts processes. The caller holds b.mu.
func (b *Budget) plan() {
	now := time.Now()

	var demands []fair.Demand
	for owner, p := range b.waiting {
		p.expire(now)
		if d, wants := p.demand(now); wants {
			demands = append(demands, d)
		}
		if p.queue.Len() == 0 {
			delete(b.waiting, owner)
		}
	}

	decision := fair.Plan(b.limits, b.observe(now), demands)
	for _, owner := range decision.Start { // first, because an eviction drops its pool's next command
		b.waiting[owner].grow(now)
	}
	for _, i := range decision.Stop {
		b.evict(b.slots[i], now)
	}

	b.schedule()
}

// schedule makes sure that plan runs again if a request waits. The caller holds b.mu.
func (b *Budget) schedule() {
	if b.isScheduled || len(b.waiting) == 0 {
		return
	}

	b.isScheduled = true
	time.AfterFunc(planEvery, func() {
		b.mu.Lock()
		defer b.mu.Unlock()

		b.isScheduled = false
		b.plan()
	})
}

func (b *Budget) observe(now time.Time) []fair.Process {
	all := make([]fair.Process, len(b.slots))
	for i, s := range b.slots {
		all[i] = fair.Process{Owner: s.pool.owner, State: s.state, Memory: s.memory, IsHeavy: s.isHeavy, Age: now.Sub(s.created)}
		if s.state == fair.Idle {
			all[i].IdleFor = now.Sub(s.since)
		}
	}

	return all
}

func (b *Budget) evict(s *slot, now time.Time) {
	b.stopped++
	s.pool.next = nil // its demand goes to the back of the line

	if s.state != fair.Idle {
		s.pool.notBefore = now.Add(restartAfter)
		s.process.violated.CompareAndSwap(nil, &violation{
			code: wire.Unavailable,
			text: "was stopped, because the node is short of memory and this function had most; use less, or give the node more",
		})
	}
	s.stop()
}

// stop kills the process, and frees the slot once it has ended. The caller holds the budget's mutex.
func (s *slot) stop() {
	if s.state == fair.Stopping {
		return
	}
	s.state = fair.Stopping

	go func() {
		defer close(s.freed)
		if s.process != nil {
			s.process.kill()
		}

		b := s.pool.budget
		b.mu.Lock()
		defer b.mu.Unlock()

		isThis := func(other *slot) bool { return other == s }
		b.slots = slices.DeleteFunc(b.slots, isThis)
		s.pool.slots = slices.DeleteFunc(s.pool.slots, isThis)
		b.plan()
	}()
}

// report records a sample of a sandboxed process, and returns the niceness that it should have.
func (s *slot) report(memory int64, isHeavy bool) (niceness int) {
	b := s.pool.budget
	b.mu.Lock()
	defer b.mu.Unlock()

	if s.state == fair.Stopping {
		return s.niceness
	}

	s.isHeavy = isHeavy
	if isHeavy {
		s.heavyAt = time.Now()
		s.niceness = max(s.niceness, fair.Niceness(b.limits, b.observe(s.heavyAt), s.pool.owner))
	}

	if s.state != fair.Compiling && memory != s.memory {
		s.memory = memory
		b.plan()
	}

	return s.niceness
}
