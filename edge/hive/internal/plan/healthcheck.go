package plan

import (
	"errors"
	"slices"
	"sort"
	"time"

	"muster/edge/hook"
	"muster/runtime/backoff"
	"muster/wire"
)

// This file decides when to health-check each agent, and what the results mean. A check passes,
// fails or is inconclusive. After a change, the hive reports the agent's state as unknown until a
// check has passed. Outside the grace period (see below), two failures without a pass between them
// make the hive apply the state again, which restarts the agent.

const (
	MaxConcurrentChecks = 8
	slowCheck           = time.Second      // a check that has run this long stops counting towards MaxConcurrentChecks
	CheckTimeout        = 10 * time.Second // a check that takes longer is inconclusive
)

// Bounds of the grace period. After a change, failed checks cause no restart until a check has
// passed or that period has ended. The period doubles with each restart that failed checks cause,
// so that a program that starts slowly eventually gets enough time.
const (
	minStartupGrace = 30 * time.Second
	maxStartupGrace = 24 * time.Hour
)

// Delay before the first check of a new process, so that a program that exits immediately is never
// reported as up. The longer delay applies if the previous process exited unexpectedly.
const (
	firstCheckDelay          = 100 * time.Millisecond
	firstCheckDelayAfterExit = 500 * time.Millisecond
)

// checkScheduler is the part of the plan that orders health checks. There may be a thousand checks
// a second, so handling one must not iterate over all agents.
type checkScheduler struct {
	checkQueue     []*agent      // agents waiting for a check, sorted by checkDue
	checking       []*agent      // agents with a check in progress
	checksToCancel []string      // names of agents whose running check is outdated
	totalCost      time.Duration // sum of all agents' checkCost
	batchAt        time.Time     // the due time that regular checks currently share; see nextCheck
}

// health holds an agent's health-check state.
type health struct {
	checked       bool          // health checks apply to the agent
	checkDue      time.Time     // time of the next check; zero for none
	checkStarted  time.Time     // start of the check in progress; zero for none
	checkOutdated bool          // the check in progress started before the latest change, so its result is ignored
	checkCost     time.Duration // duration of the last check, capped at slowCheck

	changedAt time.Time // when a change last finished, or the reported state last changed to a known one

	// checkedAt is the end of the last check, and passedAt the end of the last passed check.
	// passedAt is zero once that pass is discarded.
	checkedAt, passedAt time.Time
	failedChecks        int       // failures since the last pass or change, except those in the grace period
	inconclusiveChecks  int       // inconclusive checks since the last pass
	checkError          string    // why the last check did not pass
	graceUntil          time.Time // end of the startup grace period
	recoveries          int       // restarts caused by failed checks since the last pass
	unhealthy           bool      // a restart caused by failed checks is pending
}

// passTTL returns how long a passed check counts as evidence of health: three intervals plus the
// agent's check timeout (at least CheckTimeout), or the time to check all agents three times if
// that is longer.
func (p *Plan) passTTL(a *agent) time.Duration {
	return max(3*p.opts.CheckInterval+max(CheckTimeout, a.spec.Check.Timeout), 3*p.totalCost/MaxConcurrentChecks)
}

func (s *checkScheduler) enqueue(a *agent) {
	pos := sort.Search(len(s.checkQueue), func(i int) bool { return s.checkQueue[i].checkDue.After(a.checkDue) })
	s.checkQueue = slices.Insert(s.checkQueue, pos, a)
}

// stopChecks unschedules an agent's next check, cancels its running check and discards its last
// pass, because the agent's state is changing.
func (s *checkScheduler) stopChecks(a *agent) {
	if !a.checkDue.IsZero() {
		s.checkQueue = slices.DeleteFunc(s.checkQueue, func(b *agent) bool { return a == b })
	}
	if !a.checkStarted.IsZero() && !a.checkOutdated {
		a.checkOutdated, s.checksToCancel = true, append(s.checksToCancel, a.name)
	}
	if !a.unhealthy {
		a.checkError = ""
	}
	s.totalCost -= a.checkCost
	a.checkDue, a.passedAt, a.failedChecks, a.checkCost = time.Time{}, time.Time{}, 0, 0
}

// startChecks schedules the first check of an agent whose change has finished. If the change failed
// (the state is unknown) or the agent has no checks, it removes the agent from service discovery
// instead.
func (p *Plan) startChecks(a *agent, now time.Time) {
	p.updateBackend(a)
	if a.checked = a.checked || p.opts.HasCheckCommand; !a.checked || a.state == wire.StateUnknown {
		p.deregister(a)
		return
	}
	a.changedAt = now
	a.checkDue, a.graceUntil = now, now.Add(backoff.After(a.recoveries, minStartupGrace, maxStartupGrace))
	switch {
	// The first check is delayed only if the runner has just started a process. The last condition
	// detects a process that an earlier run of the hive started.
	case !p.opts.HasRunner || a.state != wire.Up || a.previous != nil && !a.adoptedStart.IsZero():
	case a.lastExit != "": // the previous process exited unexpectedly
		a.checkDue = now.Add(firstCheckDelayAfterExit)
	default:
		a.checkDue = now.Add(firstCheckDelay)
	}
	if a.checkStarted.IsZero() { // otherwise FinishCheck enqueues the agent
		p.enqueue(a)
	}
}

// Check is a decision to check that an agent is in a state.
type Check struct {
	Action
	Config       string // the config that was last applied
	DataRevision uint64 // as in [Change]
}

// DueChecks returns the checks to start now, the agents whose running check to cancel first, and
// the time at which to call DueChecks again; zero means after the event loop's next event. The
// caller must call FinishCheck for each check that it starts, even if it cancels it.
func (p *Plan) DueChecks(now time.Time) (start []Check, cancel []string, next time.Time) {
	cancel, p.checksToCancel = p.checksToCancel, nil
	free, nextFree := MaxConcurrentChecks, now.Add(slowCheck)
	for _, a := range p.checking {
		if end := a.checkStarted.Add(slowCheck); now.Before(end) {
			free, nextFree = free-1, Earliest(nextFree, end)
		}
	}
	for ; len(p.checkQueue) > 0; free-- {
		a := p.checkQueue[0]
		if now.Before(a.checkDue) {
			return start, cancel, a.checkDue
		}
		if free <= 0 {
			return start, cancel, nextFree
		}
		a.checkDue, a.checkStarted = time.Time{}, now
		p.checkQueue, p.checking = p.checkQueue[1:], append(p.checking, a)
		start = append(start, Check{Action{a.name, a.state}, a.appliedConfig, a.dataRevision})
	}
	return start, cancel, time.Time{}
}

// FinishCheck records the result of a check: nil if it passed, a [hook.CheckFailure] if it failed,
// and any other error if it was inconclusive. reapply is true if the agent's state must be applied
// again.
func (p *Plan) FinishCheck(name string, result error, now time.Time) (reapply bool) {
	a := p.agents[name]
	cost, outdated := min(now.Sub(a.checkStarted), slowCheck), a.checkOutdated
	a.checkStarted, a.checkOutdated = time.Time{}, false
	p.checking = slices.DeleteFunc(p.checking, func(b *agent) bool { return a == b })
	if !outdated {
		p.totalCost, a.checkCost = p.totalCost+cost-a.checkCost, cost
		reapply = p.evaluateCheck(a, result, now)
		if p.updateStatus(a, now); !reapply {
			a.checkDue = p.nextCheck(a, now)
		}
	}
	if !a.checkDue.IsZero() {
		p.enqueue(a)
	}
	return reapply
}

// markUnhealthy discards the agent's last passed check. Until another check passes, the agent is
// reported as unknown and removed from service discovery. It does not set a.unhealthy, and causes
// no restart.
func (p *Plan) markUnhealthy(a *agent) {
	a.passedAt = time.Time{}
	p.deregister(a)
}

// evaluateCheck updates the agent's health from a check result; see FinishCheck.
func (p *Plan) evaluateCheck(a *agent, result error, now time.Time) (reapply bool) {
	// This is the first error of an agent that is already reported as unknown. Its state will not
	// change, so nothing else would schedule the status report that carries the error's text.
	if result != nil && a.checkError == "" && a.reportedState == wire.StateUnknown {
		p.ScheduleReport(now)
	}
	a.checkedAt = now
	_, failed := errors.AsType[hook.CheckFailure](result)
	switch {
	case result == nil:
		a.passedAt, a.failedChecks, a.inconclusiveChecks, a.checkError, a.graceUntil, a.recoveries, a.lastExit = now, 0, 0, "", time.Time{}, 0, ""
		p.updateBackend(a)
		p.reportPassed(a, now)
		return false
	case !failed:
		a.checkError = "health check inconclusive: " + ErrorText(result)
		// An inconclusive check does not discard the last pass, unless the agent is in service
		// discovery and has had more than maxInconclusiveChecks of them.
		if a.inconclusiveChecks++; a.passedAt.IsZero() || a.wantRegistered && a.inconclusiveChecks > maxInconclusiveChecks {
			p.markUnhealthy(a)
		}
		return false
	}
	a.checkError = "health check failed: " + ErrorText(result)
	p.markUnhealthy(a)
	if now.Before(a.graceUntil) {
		return false
	}
	if a.failedChecks++; a.failedChecks < 2 {
		return false
	}
	if a.goal() == "" && a.running { // leave a running process alone if there is no state to apply; it may recover
		return false
	}
	// If the state and config are already as desired, applying them again is a restart.
	if a.matches(a.goal(), a.state, a.appliedConfig) {
		a.restarting, a.unhealthy, a.recoveries = true, true, a.recoveries+1
		p.recordCrash(a, a.checkError, now)
	}
	a.state, a.adoptedStart = wire.StateUnknown, time.Time{}
	p.stopChecks(a)
	return true
}
