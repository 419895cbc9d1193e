package plan

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/runtime/backoff"
	"muster/wire"
)

// Backoff after a failed change or an unexpected exit: it starts at MinRetryDelay and doubles up to
// maxRetryDelay.
const (
	MinRetryDelay = time.Second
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

// Options describes the hive that a [Plan] decides for.
type Options struct {
	Hive      string    // the hive's name
	Process   string    // this process's identifier in reports
	StartedAt time.Time // when this process started

	HasRunner       bool          // the runner applies changes, instead of the operator's hooks
	RunsConfigs     bool          // the runner executes agents' configs, including their service registrations
	HasCheckCommand bool          // the operator's --check command health-checks every agent
	CheckInterval   time.Duration // the regular interval between health checks of an agent
	CannotRun       error         // why the hive cannot execute the commands in configs; nil if it can
}

// Plan holds the desired and actual state of every agent of a hive, and the work in progress. It is
// not safe for concurrent use.
type Plan struct {
	opts Options

	revision        uint64 // revision of the current declaration; 0 if there is none
	agents          map[string]*agent
	sorted          []*agent  // the same agents, sorted by name; cached because there may be thousands
	changing        []*agent  // agents with a change in progress
	unreportedSince time.Time // time of the oldest event that has not been reported; zero for none
	reportDue       time.Time // when to send a report of those events

	changedAt  time.Time // when the declaration last changed or an agent reached its state
	reportedAt time.Time // when the last report was built
	saveSoon   bool      // the hive's state on disk is outdated, but saving can wait for the next periodic tick

	storeIsNew bool // the store held no declaration when this process started
	// verifiesHistory makes the plan confirm "replaces" before it destroys data; see [Plan.Verify].
	// It is false only in tests of the other safeguards.
	verifiesHistory bool
	duplicate       duplicateDetector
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
	appliedConfig string         // the config of the last finished change
	admission                    // the declared config (desiredConfig) and the last one accepted as runnable (config)
	staging                      // the download of the declared config's files and secrets
	lineage                      // whether the data on the host is this agent's or a predecessor's
	health                       // health checks
	status                       // values for the hive's status report
	backend                      // registration in service discovery
	incidents     incidents      // crashes and notices
	stopTimeout   time.Duration  // the longest stop.timeout of the configs that the process may have
	hadGoal       bool           // the agent has had a goal since this hive process started
	running       bool           // the runner has a process for the agent
	exits         int            // unexpected exits since a process last ran for stableUptime
	lastExit      string         // describes the last unexpected exit, until a health check passes
	restarting    bool           // the next successful change counts as a restart
	changeError   string         // why the last change failed, or why none can start
	failures      int            // consecutive failed changes
	retryAt       time.Time      // earliest time for the next change; zero for no delay
	change        *pendingChange // the change in progress, or nil
}

// pendingChange is an attempt, still in progress, to apply a state and config to an agent.
type pendingChange struct {
	state     wire.State
	config    string
	startedAt time.Time
	cancelAt  time.Time // when to cancel the change; zero while it matches the agent's goal
	cancelled bool
}

// New returns a plan that knows no agents and no declaration.
func New(o Options) *Plan {
	return &Plan{opts: o, agents: map[string]*agent{}, verifiesHistory: true, duplicate: duplicateDetector{self: o.Process, startedAt: o.StartedAt}}
}

// agent returns the named agent, adding it if necessary.
func (p *Plan) agent(name string) *agent {
	a := p.agents[name]
	if a == nil {
		a = &agent{name: name, state: wire.StateUnknown}
		p.agents[name] = a
		i, _ := slices.BinarySearchFunc(p.sorted, name, func(a *agent, name string) int { return strings.Compare(a.name, name) })
		p.sorted = slices.Insert(p.sorted, i, a)
	}
	return a
}

// Agents returns the names of all agents in the plan, sorted.
func (p *Plan) Agents() []string {
	names := make([]string, len(p.sorted))
	for i, a := range p.sorted {
		names[i] = a.name
	}
	return names
}

// Tick must be called once a second. It expires old health checks, makes a deferred save due, and
// reports whether a duplicate hive has stopped reporting.
func (p *Plan) Tick(now time.Time) (duplicateGone bool) {
	p.updateAllStatuses(now)
	if p.saveSoon {
		p.saveSoon, p.saveNow = false, true
	}
	if duplicateGone = p.duplicate.expire(now); duplicateGone {
		p.ScheduleReport(now)
	}
	return duplicateGone
}

// SetDeclaration applies a revision of the live declaration, as received from NATS. An unreadable
// record changes nothing. An agent whose declared state is unreadable is left alone. So is an agent
// that is missing from the record, unless the hive started it from the cached declaration; such an
// agent is stopped. An agent that holdRestored holds keeps its previous entry.
func (p *Plan) SetDeclaration(revision uint64, record []byte, now time.Time) error {
	declared, err := parseDeclaration(record)
	if err != nil {
		return fmt.Errorf("read declaration of revision %d: %w", revision, err)
	}
	if record, err = p.holdRestored(revision, record, declared); err != nil {
		return fmt.Errorf("hold the agents of restored revision %d: %w", revision, err)
	}
	if revision != p.revision {
		p.changedAt = now
	}
	p.seenLive, p.fromCache, p.lastRecord, p.lastRevision = true, false, string(record), revision
	p.setDesired(revision, declared)
	return nil
}

// RemoveDeclaration records that the declaration was removed at the given revision. Agents keep
// running. It ignores a removal that is older than the last applied declaration, which only a
// restore can bring back, and then returns false.
func (p *Plan) RemoveDeclaration(revision uint64, now time.Time) bool {
	if revision < p.lastRevision {
		return false
	}
	if p.revision != 0 {
		p.changedAt = now
	}
	p.seenLive, p.fromCache, p.restoreHold = true, false, restoreHold{lastRecord: "{}"}
	p.setDesired(0, nil)
	return true
}

// Declaration returns the live declaration to cache on disk. Held agents have their entries from
// before the restore. The revision is 0 after a removal.
func (p *Plan) Declaration() (revision uint64, record string) { return p.revision, p.lastRecord }

// setDesired updates the desired state of all agents from a parsed declaration.
func (p *Plan) setDesired(revision uint64, declared map[string]declaredAgent) {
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
			p.admit(a)
		}
		p.resolveOfflineStart(a) // stop the agent if only the cached declaration listed it
		if a.goal() != oldGoal || a.config != oldConfig {
			p.resetForNewGoal(a)
		}
		if ok && d.state == "" {
			a.changeError = "the declared state or config is invalid"
		}
	}
}

// resetForNewGoal clears the errors, backoff and counters of an agent whose goal or config has
// changed. The first goal after the hive starts is not a real change. For that goal it keeps the
// restart count of the previous hive process (see restoreRestarts) and, if the goal is up, any exit
// that has already been observed.
func (p *Plan) resetForNewGoal(a *agent) {
	a.failures, a.retryAt, a.changeError = 0, time.Time{}, ""
	if !a.hadGoal {
		a.restoreRestarts(p.revision)
	}
	if a.hadGoal || a.goal() != wire.Up {
		a.exits, a.lastExit, a.restarting, a.unhealthy, a.recoveries = 0, "", false, false, 0
		a.incidents.forgetCrashes()
	}
	if a.hadGoal {
		a.restarts, a.previous = 0, nil
	}
	a.hadGoal, a.starting = true, true
	p.updateBackend(a)
}

// Adopt adds an agent that the runner found on disk. revision is the declaration revision in the
// agent's state file, or 0. startedAt is when the agent's process started, or zero if none is
// running. It returns the accepted config; see [Plan.ProcessRecognized].
func (p *Plan) Adopt(name string, revision uint64, startedAt time.Time) (config string) {
	a := p.agent(name)
	a.dataRevision, a.revisionOnDisk, a.running, a.adoptedStart = max(a.dataRevision, revision), a.revisionOnDisk || revision != 0, !startedAt.IsZero(), startedAt
	a.incidents.HasRun = a.incidents.HasRun || a.running
	a.unidentified = p.opts.RunsConfigs && a.running && a.spec.Command == nil // the process's config is unknown
	return a.config
}

// ProcessRecognized records that an adopted process was started from the agent's accepted config.
func (p *Plan) ProcessRecognized(name string) {
	a := p.agents[name]
	a.appliedConfig = a.config
}

// Restartable reports whether the agent has a process that is neither paused nor being changed, and
// returns its accepted config.
func (p *Plan) Restartable(name string) (config string, ok bool) {
	a := p.agents[name]
	return a.config, a.running && a.change == nil && a.state != wire.Paused
}

// ProcessOutdated records that the process of a [Plan.Restartable] agent matches no config, so that
// the agent is drained and restarted.
func (p *Plan) ProcessOutdated(name string) {
	a := p.agents[name]
	a.appliedConfig = ""
	p.updateBackend(a)
}

// SetProcessInfo records, just before FinishChange, whether the runner has a process for the agent
// and whether health checks apply to it.
func (p *Plan) SetProcessInfo(name string, running, checked bool) {
	a := p.agents[name]
	a.running, a.checked, a.revisionOnDisk = running, checked, a.revisionOnDisk || running
	if running && !a.incidents.HasRun {
		a.incidents.HasRun, p.saveSoon = true, true
	}
}

// ProcessExited records the unexpected exit of an agent's process. It schedules a restart with
// backoff if the agent was up with its current config and should stay up, or has had no goal yet.
// The agent must have no change in progress.
func (p *Plan) ProcessExited(name, reason string, uptime time.Duration, now time.Time) {
	a := p.agents[name]
	a.running, a.adoptedStart = false, time.Time{}
	if uptime >= stableUptime {
		a.exits = 0
	}
	if !a.hadGoal || a.goal() == wire.Up && a.matches(wire.Up, a.state, a.appliedConfig) {
		a.lastExit, a.restarting, a.retryAt = reason, true, now.Add(backoff.After(a.exits, MinRetryDelay, maxRetryDelay))
		a.exits++
		p.recordCrash(a, reason, now)
	}
	if a.state == wire.Up {
		a.state, a.checkError = wire.StateUnknown, ""
		p.stopChecks(a)
	}
	p.updateBackend(a)
	p.updateStatus(a, now)
	p.ScheduleReport(now)
}

// Prune removes the agents that are no longer declared and have no process or data left on this
// host, and returns their names. An undeclared agent that may still have data stays in the plan,
// because the hive needs its dataRevision to recognize and destroy that data if the name is used
// for a new agent.
func (p *Plan) Prune() (names []string) {
	if !p.seenLive { // no declaration has arrived from NATS yet; a cached one may be outdated
		return nil
	}
	p.sorted = slices.DeleteFunc(p.sorted, func(a *agent) bool {
		if a.declared || p.held[a.name] != "" || a.desiredState != "" || a.running || a.change != nil || a.fetching != "" {
			return false
		}
		// Clear the agent's config, so that the hive does not fall back on it if the agent is
		// declared again with an invalid one.
		if a.spec.Command != nil || a.unidentified {
			p.acceptConfig(a, "")
		}
		if a.dataRevision != 0 && !a.reportedDestroyed { // the agent may still have data on this host
			return false
		}
		if p.stopChecks(a); !a.checkStarted.IsZero() { // wait for its running health check to return
			return false
		}
		delete(p.agents, a.name)
		names, p.saveNow = append(names, a.name), true
		return true
	})
	p.leaseUpdates = slices.DeleteFunc(p.leaseUpdates, func(a *agent) bool { return p.agents[a.name] != a })
	return names
}
