package plan

import (
	"slices"
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// This file schedules changes. A change is one attempt to apply the desired state to an agent. The
// plan decides which changes start, which are cancelled and when failed ones are retried.

// Action names an agent and the state to apply to it or to check.
type Action struct {
	Agent string
	State wire.State
}

// Change is a decision to apply a state and config to an agent.
type Change struct {
	Action
	Config       string
	DataRevision uint64 // the latest declaration revision that the agent's data belongs to
	Unhealthy    bool   // failed health checks require a restart
	MayFetch     bool   // no newer config is being staged, so the change may download missing files
	Running      bool   // the agent has a process
	HasRun       bool   // the agent has had a process on this hive, so its directory should exist
}

// StartChanges returns the changes to start now. The caller must pass each of them to FinishChange
// when it has finished.
func (p *Plan) StartChanges(now time.Time) []Change {
	var changes []Change
	p.updateDrains(now)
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
		a.change = &pendingChange{state: a.goal(), config: a.config, startedAt: now}
		if a.destroyFirst && a.config == "" { // destroying an earlier agent of this name, whose config is unknown
			a.change.config = a.desiredConfig
		}
		p.changing = append(p.changing, a)
		p.updateStatus(a, now)
		changes = append(changes, Change{
			Action: Action{a.name, a.change.state}, Config: a.change.config, DataRevision: a.dataRevision, Unhealthy: a.unhealthy,
			MayFetch: a.fetching == "" && !a.awaitsAssets, Running: a.running, HasRun: a.incidents.HasRun,
		})
	}
	return changes
}

// nextDue returns the next agent to change, or nil if none needs a change now. Agents without a
// backoff come first, by name, so that failing agents cannot starve the others. Among the rest, it
// picks the one whose backoff ended first.
func (p *Plan) nextDue(now time.Time) *agent {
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
func (p *Plan) needsChange(a *agent) bool {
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
func (p *Plan) freeSlots(now time.Time) (n int, nextFree time.Time) {
	n, slotTime := maxConcurrentChanges, slowChange
	if p.opts.HasRunner { // a slow stop must not delay the restart of an agent that crashed
		slotTime = quickRunnerChange
	}
	for _, a := range p.changing {
		if end := a.change.startedAt.Add(slotTime); now.Before(end) {
			n, nextFree = n-1, Earliest(nextFree, end)
		}
	}
	return n, nextFree
}

// CancelStaleChanges returns the changes to cancel now, because they have not matched their agent's
// goal for staleChangeGrace. The caller still passes them to FinishChange. It must be called after
// every event, because it also starts that grace period.
func (p *Plan) CancelStaleChanges(now time.Time) []Action {
	var actions []Action
	grace := staleChangeGrace
	if p.opts.HasRunner { // a slow stop must not end with the start of a config that has been withdrawn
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
			actions = append(actions, Action{a.name, c.state})
		}
	}
	return actions
}

// Idle reports whether the plan has the agent, and no change of it is in progress.
func (p *Plan) Idle(name string) bool {
	a := p.agents[name]
	return a != nil && a.change == nil
}

// Cancelled reports whether the plan has cancelled the agent's change, which must be in progress.
func (p *Plan) Cancelled(name string) bool { return p.agents[name].change.cancelled }

// NextWakeup returns when StartChanges or CancelStaleChanges will next have work if no other event
// occurs, or zero for never.
func (p *Plan) NextWakeup(now time.Time) time.Time {
	var next time.Time
	for _, a := range p.changing {
		if !a.change.cancelled {
			next = Earliest(next, a.change.cancelAt)
		}
	}
	if free, nextFree := p.freeSlots(now); free == 0 {
		return Earliest(next, nextFree)
	}
	for _, a := range p.sorted {
		switch {
		case !p.needsChange(a):
		case !now.Before(a.readyAt()):
			return now
		default:
			next = Earliest(next, a.readyAt())
		}
	}
	return next
}

// Earliest returns the earlier of two times, where the zero time means never.
func Earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// FinishChange records the result of a change; problem is its error text, or "" on success. A
// failed change leaves the agent's state unknown. With the runner, needsReport is always true.
// Without it, needsReport is true only if the agent's entry in the status report has changed, so a
// repeat of the same failure causes no report.
func (p *Plan) FinishChange(finished Action, problem string, now time.Time) (needsReport bool) {
	a := p.agents[finished.Agent]
	wasReported, before, matchesGoal := p.isReported(a), a.report(now), a.matches(a.goal(), finished.State, a.change.config)
	interrupted := p.opts.HasRunner && a.change.cancelled && problem != ""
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
		a.retryAt = now.Add(backoff.After(a.failures, MinRetryDelay, maxRetryDelay))
		a.failures++
	}
	if a.state = finished.State; problem != "" {
		a.state = wire.StateUnknown
	}
	if a.state == wire.Destroyed {
		a.incidents.HasRun = false
		p.dataDestroyed(a)
	}
	p.resolveOfflineStart(a)
	p.startChecks(a, now)
	p.updateStatus(a, now)
	return p.opts.HasRunner || p.isReported(a) != wasReported || wasReported && a.report(now) != before
}

// InheritChange registers a change that an earlier hive process left unfinished, and that the
// caller is now terminating. No other change starts for the agent until the caller passes the
// returned action to FinishChange. revision is the agent's dataRevision at the time of the original
// change.
func (p *Plan) InheritChange(name string, revision uint64, now time.Time) Action {
	a := p.agent(name)
	a.dataRevision, a.adoptedStart = max(a.dataRevision, revision), time.Time{}
	p.deregister(a)
	a.change = &pendingChange{state: wire.StateUnknown, startedAt: now, cancelled: true}
	p.changing = append(p.changing, a)
	return Action{name, wire.StateUnknown}
}
