package budget

import (
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"muster/internal/fn/budget/fair"
	"muster/internal/schema"
)

// This file charges functions for checks against their schemas. A check runs in the node's process,
// where no niceness applies, so a costly one pauses instead. A function runs one of those at a time.

// RequestCPU is the CPU time that a handler may use, and also a check.
const RequestCPU = time.Second

const (
	// A check is free while it is within both of these limits.
	freeBytes = 16 << 10
	freeTime  = time.Millisecond

	pauseEvery   = 2 * time.Millisecond
	maxSlowdown  = 20 // beyond it, the node was suspended
	maxCheckWait = 2 * time.Second
)

// The ingress and the hosted functions share these, as they share the process's CPU.
var (
	accounts sync.Map     // of *account, by function
	checking atomic.Int64 // the functions that are running a costly check
)

type account struct {
	used   atomic.Int64  // CPU time in nanoseconds
	unpaid time.Duration // time at work since the last pause; belongs to the check that has the turn

	mu      sync.Mutex
	waiting []chan struct{} // the first has the turn
}

func accountOf(function string) *account {
	a, _ := accounts.LoadOrStore(function, &account{})
	return a.(*account)
}

// CheckTime returns the CPU time for which a function has been charged.
func CheckTime(function string) time.Duration {
	return time.Duration(accountOf(function).used.Load())
}

// Checks returns the meter for a function's schemas.
func Checks(function string) schema.Meter { return accountOf(function).meter }

func (a *account) meter(size int) (poll func() *schema.Violation, end func()) {
	c := &check{account: a, due: time.Now()}
	if size <= freeBytes {
		c.due = c.due.Add(freeTime)
	}

	return c.poll, c.end
}

// join returns a channel that is closed at the caller's turn. The caller must pass it to leave.
func (a *account) join() chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()

	turn := make(chan struct{})
	a.waiting = append(a.waiting, turn)
	if len(a.waiting) == 1 {
		close(turn)
	}

	return turn
}

func (a *account) leave(turn chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()

	i := slices.Index(a.waiting, turn)
	a.waiting = slices.Delete(a.waiting, i, i+1)
	if i == 0 && len(a.waiting) > 0 {
		close(a.waiting[0])
	}
}

// check is the state of one check.
type check struct {
	*account
	due            time.Time     // when poll next has something to do
	resumed        time.Time     // after the last wait or pause
	turn           chan struct{} // nil while the check is free
	began, charged time.Duration // readings of threadTime
}

func (c *check) poll() *schema.Violation {
	if time.Until(c.due) > 0 {
		return nil
	}
	if c.turn == nil && !c.awaitTurn() {
		return &schema.Violation{IsPostponed: true}
	}

	c.charge()
	c.due = time.Now().Add(pauseEvery)
	if c.charged-c.began > RequestCPU {
		return &schema.Violation{Problem: fmt.Sprintf("takes more than %v of CPU time to check; make it smaller, or simplify its schema", RequestCPU)}
	}

	return nil
}

func (c *check) awaitTurn() bool {
	turn := c.join()
	select {
	case <-turn:
	case <-time.After(maxCheckWait):
		c.leave(turn)
		return false
	}

	checking.Add(1)
	runtime.LockOSThread() // for threadTime
	c.turn = turn
	c.resumed = time.Now()
	c.began = threadTime()
	c.charged = c.began

	return true
}

func (c *check) charge() {
	used := threadTime() - c.charged
	c.charged += used
	c.used.Add(int64(used))

	// The pause follows the clock, because a node on a busy machine gets only a part of its cores.
	c.unpaid += min(time.Since(c.resumed), used*maxSlowdown)
	if c.unpaid >= pauseEvery {
		time.Sleep(fair.Pause(c.unpaid, int(checking.Load()), Limits().Cores))
		c.unpaid = 0
	}
	c.resumed = time.Now()
}

func (c *check) end() {
	if c.turn == nil {
		return
	}

	c.charge()
	runtime.UnlockOSThread()
	checking.Add(-1)
	c.leave(c.turn)
}
