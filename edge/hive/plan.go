package hive

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// Backoff after a failed change (an attempt to apply a state to an agent) or an unexpected exit: it
// starts at minRetryDelay and doubles up to maxRetryDelay.
const (
	minRetryDelay = time.Second
	maxRetryDelay = 30 * time.Second
)

// stableUptime is how long a process must run for its restart backoff to be reset.
const stableUptime = time.Minute

// At most maxConcurrentChanges changes hold a slot, which a change needs in order to start. A
// change that takes longer than slowChange (or less; see freeSlots) keeps running but gives up its
// slot, because it may never finish.
const (
	maxConcurrentChanges = 8
	slowChange           = 10 * time.Second
)

const (
	// staleChangeGrace is how long a change may continue after the agent's goal has changed.
	staleChangeGrace = 30 * time.Second
	// quickRunnerChange is the time after which a change by the runner is only waiting, usually for a
	// process to exit. It replaces slowChange and staleChangeGrace, because the runner can interrupt
	// such a change without harm: the next one continues the stop, with the same deadline.
	quickRunnerChange = time.Second
	// longChange is how long a change may run, beyond the agent's stop.timeout, before the hive's
	// status report shows it as an error.
	longChange = time.Minute
)

// plan is the state machine of a hive, the daemon that manages the agents (long-running programs)
// of one host. It holds the desired and actual state of every agent, and the work in progress. Its
// methods perform no I/O and take the current time as an argument; the event loop in loop.go feeds
// it events and executes its decisions.
//
// The desired state comes from the hive's declaration, a JSON record in a NATS bucket. The hive
// applies it either with the operator's shell commands or with the runner, which supervises agents
// as the hive's own processes.
type plan struct {
	revision        uint64 // revision of the current declaration; 0 if there is none
	agents          map[string]*agent
	sorted          []*agent  // the same agents, sorted by name; cached because there may be thousands
	changing        []*agent  // agents with a change in progress
	unreportedSince time.Time // time of the oldest event that has not been reported; zero for none
	reportDue       time.Time // when to send a report of those events

	changedAt  time.Time // when the declaration last changed or an agent reached its state
	reportedAt time.Time // when the last report was built
	saveSoon   bool      // the hive's state on disk is outdated, but saving can wait for the next periodic tick

	hasRunner       bool  // the runner applies changes
	hasCheckCommand bool  // the operator's --check command health-checks every agent
	runsConfigs     bool  // the runner executes agents' configs, including their service registrations
	storeIsNew      bool  // the store held no declaration when this process started
	cannotRun       error // why the hive cannot execute the commands in configs; nil if it can
	// check "replaces" (see agent) against the declaration's history before destroying data; see
	// [plan.verify]
	verifiesHistory bool
	checkScheduler           // decides when health checks run
	offlineStart             // tracks the agents started from the copy of the declaration that is cached on disk
	restoreHold              // keeps a declaration that was restored from a backup from changing agents
	leaseUpdates    []*agent // agents whose service registration the event loop must update
}

// agent is the plan's state for one agent. The hive works towards the agent's goal, which is
// normally its desired state; a goal of "" leaves the agent alone.
//
// An agent can be declared in place of a destroyed predecessor of the same name, whose data may
// still be on the host. Its "replaces" field is then the predecessor's last declaration revision.
// dataRevision is the latest revision that declared the owner of the data, so the data is the
// predecessor's if dataRevision is at most "replaces". The agent then has no goal until the
// declaration's history confirms "replaces" (field unverified), and next has the goal Destroyed
// until the data is gone (field destroyFirst).
type agent struct {
	name         string
	declared     bool       // the last readable declaration lists the agent
	desiredState wire.State // "" if the agent is not declared or its declared state is unreadable
	// state is the last state that was applied successfully. It is unknown during a change, and
	// after a restart of the hive, which therefore applies every desired state once more.
	state         wire.State
	appliedConfig string        // the config of the last finished change
	admission                   // the declared config (desiredConfig) and the last one accepted as runnable (config)
	staging                     // the download of the declared config's files and secrets
	lineage                     // whether the data on the host is this agent's or a predecessor's
	health                      // health checks
	status                      // values for the hive's status report
	backend                     // registration in service discovery
	incidents     incidents     // crashes and notices
	stopTimeout   time.Duration // the longest stop.timeout of the configs that the process may have
	hadGoal       bool          // the agent has had a goal since this hive process started
	running       bool          // the runner has a process for the agent
	exits         int           // unexpected exits since a process last ran for stableUptime
	lastExit      string        // describes the last unexpected exit, until a health check passes
	restarting    bool          // the next successful change counts as a restart
	changeError   string        // why the last change failed, or why none can start
	failures      int           // consecutive failed changes
	retryAt       time.Time     // earliest time for the next change; zero for no delay
	change        *change       // the change in progress, or nil
}

// change is an attempt, still in progress, to apply a state and config to an agent.
type change struct {
	state     wire.State
	config    string
	startedAt time.Time
	cancelAt  time.Time // when to cancel the change; zero while it matches the agent's goal
	cancelled bool
}

// action tells the event loop to apply a state to an agent. It also identifies that change when the
// change is cancelled or finishes.
type action struct {
	agent string
	state wire.State
}

func newPlan() *plan { return &plan{agents: map[string]*agent{}} }

// agent returns the named agent, adding it if necessary.
func (p *plan) agent(name string) *agent {
	a := p.agents[name]
	if a == nil {
		a = &agent{name: name, state: wire.StateUnknown}
		p.agents[name] = a
		i, _ := slices.BinarySearchFunc(p.sorted, name, func(a *agent, name string) int { return strings.Compare(a.name, name) })
		p.sorted = slices.Insert(p.sorted, i, a)
	}
	return a
}

// setDeclaration applies a revision of the live declaration, as received from NATS. An unreadable
// record changes nothing. An agent whose declared state is unreadable is left alone. So is an agent
// that is missing from the record, unless the hive started it from the cached declaration; such an
// agent is stopped. An agent that holdRestored holds keeps its previous entry.
func (p *plan) setDeclaration(revision uint64, record []byte) error {
	declared, err := parseDeclaration(record)
	if err != nil {
		return fmt.Errorf("read declaration of revision %d: %w", revision, err)
	}
	if record, err = p.holdRestored(revision, record, declared); err != nil {
		return fmt.Errorf("hold the agents of restored revision %d: %w", revision, err)
	}
	p.seenLive, p.fromCache, p.lastRecord, p.lastRevision = true, false, string(record), revision
	p.setDesired(revision, declared)
	return nil
}

// removeDeclaration records that the declaration was deleted. Agents keep running.
func (p *plan) removeDeclaration() {
	p.seenLive, p.fromCache, p.restoreHold = true, false, restoreHold{lastRecord: "{}"}
	p.setDesired(0, nil)
}

// setDesired updates the desired state of all agents from a parsed declaration.
func (p *plan) setDesired(revision uint64, declared map[string]declaredAgent) {
	p.revision = revision
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		p.agent(name)
	}
	for _, a := range p.sorted {
		oldGoal, oldConfig := a.goal(), a.config
		oldState, oldDesiredConfig, wasUnverified := a.desiredState, a.desiredConfig, a.unverified
		d, ok := declared[a.name]
		if a.declared, a.desiredState = ok, d.state; d.state != "" {
			a.desiredConfig, a.reportedDestroyed = d.config, a.reportedDestroyed && d.state == wire.Destroyed
			// A cached declaration may be older than the agent's data, and its "replaces" value
			// must not destroy newer data. So use that value only if the data's revision was saved
			// on disk and is no higher than the cached declaration's. A held agent's value has the
			// revision numbers from before a restore.
			if (!p.fromCache || a.revisionOnDisk && a.dataRevision <= revision) && p.held[a.name] == "" {
				p.applyReplaces(a, d.replaces)
			}
		}
		if a.desiredState != oldState || a.desiredConfig != oldDesiredConfig || a.unverified != wasUnverified {
			p.admit(a) // accept or reject the declared config
		}
		p.resolveOfflineStart(a) // stop the agent if only the cached declaration listed it
		if a.goal() != oldGoal || a.config != oldConfig {
			p.resetForNewGoal(a)
		}
		if ok && d.state == "" {
			a.changeError = "the declared state is invalid"
		}
	}
}

// resetForNewGoal clears the errors, backoff and counters of an agent whose goal or config has
// changed. The first goal after the hive starts is not a real change. For that goal it keeps the
// restart count of the previous hive process (see restoreRestarts) and, if the goal is up, any exit
// that has already been observed.
func (p *plan) resetForNewGoal(a *agent) {
	a.failures, a.retryAt, a.changeError = 0, time.Time{}, ""
	if !a.hadGoal {
		a.restoreRestarts(p.revision)
	}
	if a.hadGoal || a.goal() != wire.Up {
		// recoveries counts the restarts that failed health checks caused.
		a.exits, a.lastExit, a.restarting, a.unhealthy, a.recoveries = 0, "", false, false, 0
		a.incidents.forgetCrashes()
	}
	if a.hadGoal {
		a.restarts, a.previous = 0, nil // previous: the entry in the previous hive process's report
	}
	a.hadGoal, a.starting = true, true
	p.updateBackend(a)
}

// adopt adds an agent that the runner found on disk. revision is the declaration revision in the
// agent's state file, or 0. startedAt is when the agent's process started, or zero if none is
// running.
func (p *plan) adopt(name string, revision uint64, startedAt time.Time) {
	a := p.agent(name)
	a.dataRevision, a.revisionOnDisk, a.running, a.adoptedStart = max(a.dataRevision, revision), a.revisionOnDisk || revision != 0, !startedAt.IsZero(), startedAt
	a.incidents.HasRun = a.incidents.HasRun || a.running
	a.unidentified = p.runsConfigs && a.running && a.spec.Command == nil // the process's config is unknown
}

// setProcessInfo records, just before finishChange, whether the runner has a process for the agent
// and whether health checks apply to it.
func (p *plan) setProcessInfo(name string, running, checked bool) {
	a := p.agents[name]
	a.running, a.checked, a.revisionOnDisk = running, checked, a.revisionOnDisk || running
	if running && !a.incidents.HasRun {
		a.incidents.HasRun, p.saveSoon = true, true
	}
}

// processExited records the unexpected exit of an agent's process. It schedules a restart with
// backoff if the agent was up with its current config and should stay up, or has had no goal yet.
// The agent must have no change in progress.
func (p *plan) processExited(name, reason string, uptime time.Duration, now time.Time) {
	a := p.agents[name]
	a.running, a.adoptedStart = false, time.Time{}
	if uptime >= stableUptime {
		a.exits = 0
	}
	if !a.hadGoal || a.goal() == wire.Up && a.matches(wire.Up, a.state, a.appliedConfig) {
		a.lastExit, a.restarting, a.retryAt = reason, true, now.Add(backoff.After(a.exits, minRetryDelay, maxRetryDelay))
		a.exits++
		p.recordCrash(a, reason, now)
	}
	if a.state == wire.Up {
		a.state, a.checkError = wire.StateUnknown, ""
		p.stopChecks(a)
	}
	p.updateBackend(a)
	p.updateStatus(a, now)
	p.scheduleReport(now)
}

// inheritChange registers a change that an earlier hive process left unfinished, and that the
// caller is now terminating. No other change starts for the agent until the caller passes the
// returned action to finishChange. revision is the agent's dataRevision at the time of the original
// change.
func (p *plan) inheritChange(name string, revision uint64, now time.Time) action {
	a := p.agent(name)
	a.dataRevision, a.adoptedStart = max(a.dataRevision, revision), time.Time{}
	p.deregister(a)
	a.change = &change{state: wire.StateUnknown, startedAt: now, cancelled: true}
	p.changing = append(p.changing, a)
	return action{name, wire.StateUnknown}
}
