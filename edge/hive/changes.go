package hive

import (
	"slices"
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// This file schedules changes. A change is one attempt to apply the desired state to an agent (a
// workload on this host). The plan, which is the hive's state machine, decides which changes start,
// which are cancelled and when failed ones are retried. It performs no I/O.

// startChanges returns the changes to start now. The caller must pass each of them to finishChange
// when it has finished.
func (p *plan) startChanges(now time.Time) []action {
	var actions []action
	p.updateDrains(now) // a drain is the wait between deregistering an agent and stopping it
	free, _ := p.freeSlots(now)
	for range free {
		a := p.nextDue(now)
		if a == nil {
			break
		}
		p.trackOfflineStart(a)
		p.stopChecks(a)
		if a.state == wire.Destroyed { // a new agent of the same name
			a.incidents = incidents{}
		}
		if a.state = wire.StateUnknown; a.dataRevision == 0 { // the host has no data for the agent yet
			p.settle(a, false) // false: the data about to be created is not a predecessor's
		}
		a.change = &change{state: a.goal(), config: a.config, startedAt: now}
		if a.destroyFirst && a.config == "" { // destroying an earlier agent of this name, whose config is unknown
			a.change.config = a.desiredConfig
		}
		p.changing = append(p.changing, a)
		p.updateStatus(a, now)
		actions = append(actions, action{a.name, a.change.state})
	}
	return actions
}

// nextDue returns the next agent to change, or nil if none needs a change now. Agents without a
// backoff come first, by name, so that failing agents cannot starve the others. Among the rest, it
// picks the one whose backoff ended first.
func (p *plan) nextDue(now time.Time) *agent {
	var first *agent
	for _, a := range p.sorted {
		if !p.needsChange(a) || now.Before(a.readyAt()) || first != nil && !a.retryAt.Before(first.retryAt) {
			continue
		}
		if first = a; a.retryAt.IsZero() {
			break
		}
	}
	return first
}

// needsChange reports whether the agent differs from its goal and may be changed, ignoring delays.
// A restarted hive reads dataRevision from the last stored status report. If that report would make
// it mistake the change's new data for a predecessor's and destroy it, the change must wait for a
// new report (awaitsReport).
func (p *plan) needsChange(a *agent) bool {
	goal := a.goal()
	if a.awaitsLookup() || goal == wire.Destroyed && a.fetching != "" { // a cancelled download may still write files
		return false
	}
	return a.change == nil && goal != "" && !a.matches(goal, a.state, a.appliedConfig) && !a.awaitsReport(p.revision)
}

// matches reports whether a state and config equal the goal and the agent's accepted config. The
// config is irrelevant for a destroyed agent.
func (a *agent) matches(goal, state wire.State, config string) bool {
	return state == goal && (config == a.config || goal == wire.Destroyed)
}

// freeSlots returns how many more changes may start now, and when an occupied slot is next released
// because its change has become slow.
func (p *plan) freeSlots(now time.Time) (n int, nextFree time.Time) {
	n, slotTime := maxConcurrentChanges, slowChange
	if p.hasRunner { // a slow stop must not delay the restart of an agent that crashed
		slotTime = quickRunnerChange
	}
	for _, a := range p.changing {
		if end := a.change.startedAt.Add(slotTime); now.Before(end) {
			n, nextFree = n-1, earliest(nextFree, end)
		}
	}
	return n, nextFree
}

// cancelStaleChanges returns the changes to cancel now, because they have not matched their agent's
// goal for staleChangeGrace. The caller still passes them to finishChange. It must be called after
// every event, because it also starts that grace period.
func (p *plan) cancelStaleChanges(now time.Time) []action {
	var actions []action
	grace := staleChangeGrace
	if p.hasRunner { // a slow stop must not end with the start of a config that has been withdrawn
		grace = quickRunnerChange
	}
	for _, a := range p.changing {
		switch c := a.change; {
		case a.goal() == "" || a.matches(a.goal(), c.state, c.config) && !a.fetchDue(now): // a download waits for the change
			c.cancelAt = time.Time{}
		case c.cancelAt.IsZero():
			c.cancelAt = now.Add(grace)
		case !c.cancelled && !now.Before(c.cancelAt):
			c.cancelled = true
			actions = append(actions, action{a.name, c.state})
		}
	}
	return actions
}

// nextWakeup returns when startChanges or cancelStaleChanges will next have work if no other event
// occurs, or zero for never.
func (p *plan) nextWakeup(now time.Time) time.Time {
	var next time.Time
	for _, a := range p.changing {
		if !a.change.cancelled {
			next = earliest(next, a.change.cancelAt)
		}
	}
	if free, nextFree := p.freeSlots(now); free == 0 {
		return earliest(next, nextFree)
	}
	for _, a := range p.sorted {
		switch {
		case !p.needsChange(a):
		case !now.Before(a.readyAt()):
			return now
		default:
			next = earliest(next, a.readyAt())
		}
	}
	return next
}

// earliest returns the earlier of two times, where the zero time means never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// finishChange records the result of a change; problem is its error text, or "" on success. A
// failed change leaves the agent's state unknown. With the runner, needsReport is always true.
// Without it, needsReport is true only if the agent's entry in the status report has changed, so a
// repeat of the same failure causes no report.
func (p *plan) finishChange(finished action, problem string, now time.Time) (needsReport bool) {
	a := p.agents[finished.agent]
	wasReported, before, matchesGoal := p.isReported(a), a.report(now), a.matches(a.goal(), finished.state, a.change.config)
	interrupted := p.hasRunner && a.change.cancelled && problem != ""
	a.appliedConfig, a.change = a.change.config, nil
	p.changing = slices.DeleteFunc(p.changing, func(b *agent) bool { return b == a })
	switch {
	case !matchesGoal, interrupted: // the result is irrelevant to the new goal's errors and backoff
	case problem == "":
		a.changeError, a.failures, a.retryAt = "", 0, time.Time{}
		if a.restarting {
			a.restarts++
		}
		a.restarting, a.unhealthy, a.stopTimeout = false, false, a.spec.Stop.Timeout
	default:
		if a.changeError = problem; a.destroyFirst {
			a.changeError = "the previous agent with this name has not been destroyed yet: " + problem
		}
		a.retryAt = now.Add(backoff.After(a.failures, minRetryDelay, maxRetryDelay))
		a.failures++
	}
	if a.state = finished.state; problem != "" {
		a.state = wire.StateUnknown
	}
	if a.state == wire.Destroyed {
		a.incidents.HasRun = false
		p.dataDestroyed(a)
	}
	p.resolveOfflineStart(a)
	p.startChecks(a, now)
	p.updateStatus(a, now)
	return p.hasRunner || p.isReported(a) != wasReported || wasReported && a.report(now) != before
}
