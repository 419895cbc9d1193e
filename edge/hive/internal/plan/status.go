package plan

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"muster/internal/agentconfig"
	"muster/wire"
)

// This file builds the hive's report, and decides when a new one is due.

// A report is sent reportDelay after the latest event, so that it covers a burst of events, but no
// later than MaxReportDelay after the first one.
const (
	reportDelay    = 20 * time.Millisecond
	MaxReportDelay = time.Second
)

// status holds the values that are reported for an agent.
type status struct {
	reportedState wire.State // the applied state once nothing is pending (see updateStatus), and unknown otherwise
	since         time.Time  // when reportedState last changed
	restarts      int
	starting      bool      // reportedState has not become a known one since the goal or config changed
	adoptedStart  time.Time // start time of a process adopted from an earlier hive process; else zero
	// nil once reportedState has been other than unknown, or the agent's goal or config has changed
	previous *previousStatus
}

// previousStatus is an agent's entry in the last report of the previous hive process.
type previousStatus struct {
	wire.ReportAgent
	revision uint64 // revision of the declaration in that report
}

// restoreRestarts continues the restart count from the previous hive process, if the agent's
// desired state and config are unchanged and it does not replace an older agent of the same name
// (destroyFirst). Otherwise it discards a.previous. revision is that of the current declaration.
func (a *agent) restoreRestarts(revision uint64) {
	prev := a.previous
	if prev == nil || a.destroyFirst || prev.revision != revision && (prev.State != a.desiredState || prev.ConfigHash != wire.Config(a.desiredConfig).Hash()) {
		a.previous = nil
		return
	}
	a.restarts = prev.Restarts
}

// updateStatus recomputes the agent's reported state, and schedules a report if that state has
// changed. The reported state is a.state, the last one applied, but is unknown if the agent has no
// runnable config, and while it awaits a passed health check, its registration in service
// discovery, or the decision whether its data on the host belongs to an older agent of the same
// name (unverified).
func (p *Plan) updateStatus(a *agent, now time.Time) {
	if !a.passedAt.IsZero() && now.Sub(a.passedAt) > p.passTTL(a) { // the last passed health check has expired
		p.markUnhealthy(a)
	}
	state := a.state
	registering := a.wantRegistered && !a.registered && a.leaseRejected == ""
	if a.unverified || a.cannotStart() || registering || a.checked && a.passedAt.IsZero() {
		state = wire.StateUnknown
	}
	if state == a.reportedState {
		return
	}
	if a.reportedState, a.since = state, now; state != wire.StateUnknown {
		a.changedAt, p.changedAt, a.starting = now, now, a.starting && !a.matches(a.goal(), state, a.appliedConfig)
	}
	p.ScheduleReport(now)
	if prev := a.previous; prev != nil && state != wire.StateUnknown {
		if a.previous = nil; prev.State == state && prev.Since != nil && !a.adoptedStart.IsZero() && a.adoptedStart.Before(*prev.Since) && prev.Since.Before(now) {
			a.since = *prev.Since // the same process was already in this state in the previous report
		}
	}
}

// updateAllStatuses calls updateStatus for every agent, which expires old health-check results.
func (p *Plan) updateAllStatuses(now time.Time) {
	for _, a := range p.sorted {
		p.updateStatus(a, now)
	}
}

// ScheduleReport records that there is something new to report, and returns when the report is due.
func (p *Plan) ScheduleReport(now time.Time) time.Time {
	if p.unreportedSince.IsZero() {
		p.unreportedSince = now
	}
	p.reportDue = Earliest(now.Add(reportDelay), p.unreportedSince.Add(MaxReportDelay))
	return p.reportDue
}

// ReportDue returns when the next report of a change in status is due, or zero if there is none.
func (p *Plan) ReportDue() time.Time { return p.reportDue }

// StartReport returns the report to write now. storeProblem says why the hive cannot save its state
// to disk, or is "". The caller calls [Plan.ReportStored] if the write is acknowledged.
func (p *Plan) StartReport(storeProblem string, now time.Time) wire.Report {
	r := p.report(now)
	r.Process, r.Problem = p.opts.Process, joinProblems(p.duplicate.problem(), storeProblem)
	r.Features = agentconfig.Features()
	if p.opts.RunsConfigs {
		r.Features = append(r.Features, wire.FeatureRunner)
	}
	p.describeHolds(&r, p.opts.Hive)
	p.reportSent(r)
	return r
}

// report builds the hive's report and clears the pending-report state. FromStore means that the
// declaration is the copy cached on disk.
//
// The next hive process reads Before and Settled to decide whether an agent's data belongs to an
// older agent of the same name. A declared agent's "replaces" field holds a revision, and makes the
// hive destroy data that was last in use at or before that revision. Before holds the last revision
// at which the data was in use, unless the agent is listed and that is the current one. Settled
// holds a "replaces" value for which the hive has already decided to keep the data, so that the
// next process keeps it too.
func (p *Plan) report(now time.Time) wire.Report {
	p.updateAllStatuses(now)
	p.unreportedSince, p.reportDue, p.reportedAt = time.Time{}, time.Time{}, now
	r := wire.Report{WantedRevision: p.revision, ReportedAt: now.UTC(), FromStore: p.fromCache, Agents: map[string]wire.ReportAgent{}}
	for _, a := range p.sorted {
		reported := p.isReported(a)
		if reported {
			entry := a.report(now)
			entry.Observed = a.observed(now)
			r.Agents[a.name] = entry
		}
		if a.dataRevision != 0 && (!reported || a.dataRevision != p.revision) {
			if r.Before == nil {
				r.Before = map[string]uint64{}
			}
			r.Before[a.name] = a.dataRevision
		}
		if a.dataRevision != 0 && a.settled >= a.dataRevision {
			if r.Settled == nil {
				r.Settled = map[string]uint64{}
			}
			r.Settled[a.name] = a.settled
		}
	}
	return r
}

// isReported reports whether the agent is listed in reports: it is declared, or is known to exist
// on the host. If hooks manage the agents instead of the runner, the hive sees no processes and
// relies on the last applied state.
func (p *Plan) isReported(a *agent) bool {
	return a.declared || p.held[a.name] != "" || a.desiredState != "" || a.running || !p.opts.HasRunner && a.state != wire.StateUnknown && a.state != wire.Destroyed
}

// report returns the agent's entry in the report, without its Observed field.
func (a *agent) report(now time.Time) wire.ReportAgent {
	config := a.appliedConfig
	if a.matches(a.goal(), a.state, a.appliedConfig) && !a.keepsOldConfig() {
		config = a.desiredConfig // the same JSON value, but hashed as it was declared
	}
	problem := joinProblems(joinProblems(a.rejected, a.fetchProblem()), a.errorText(now))
	return wire.ReportAgent{State: a.reportedState, Error: problem, Warning: a.warningText(), ConfigHash: wire.Config(config).Hash(), Starting: a.starting && a.reportedState == wire.StateUnknown}
}

// warningText explains a drain in progress, a stop or a download, or else returns the warning about
// a probable mistake in the config.
func (a *agent) warningText() string {
	if a.draining && !a.keepsProcess() {
		return fmt.Sprintf("deregistered; draining for %v before the stop", a.service.Drain)
	}
	if a.change != nil && a.change.state != wire.Paused && a.running && a.stopTimeout > 0 && (a.unhealthy || !a.keepsProcess()) {
		return fmt.Sprintf("waiting up to %v for the process to exit", a.stopTimeout)
	}
	if a.awaitsAssets && !a.lookupOnly && a.fetchError == "" {
		return "fetching the files and secrets of the new config"
	}
	return a.warning
}

// observed returns the agent's restart count, timestamps and incidents.
func (a *agent) observed(now time.Time) *wire.Observed {
	o := &wire.Observed{Restarts: a.restarts, Since: timestamp(a.since)}
	a.incidents.describe(o, now)
	switch {
	case !a.checked: // no health checks apply
	case a.reportedState == wire.StateUnknown:
		o.ObservedAt = timestamp(a.checkedAt)
	default: // not checkedAt, which may be the time of an inconclusive check
		o.ObservedAt = timestamp(a.passedAt)
	}
	return o
}

// timestamp converts a time for a report; it returns nil for the zero time.
func timestamp(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.UTC().Truncate(time.Millisecond))
}

// errorText describes the agent's current problem, or returns "". A change counts as a problem once
// it has run for longChange. The text gives its start time instead of its duration, so that it is
// the same in successive reports.
func (a *agent) errorText(now time.Time) string {
	text := a.changeError
	if text == "" && a.reportedState == wire.StateUnknown {
		text = joinProblems(a.lastExit, a.checkError)
	}
	if a.change == nil || now.Sub(a.change.startedAt) < longChange+a.stopTimeout {
		// the last two say why the agent is not registered in service discovery
		return cmp.Or(text, a.leaseRejected, a.leasePending)
	}
	return joinProblems(text, fmt.Sprintf("the command for %s has been running since %s", a.change.state, a.change.startedAt.UTC().Format(time.RFC3339)))
}

// joinProblems joins two error texts, either of which may be empty.
func joinProblems(a, b string) string {
	if a == "" || b == "" {
		return a + b
	}
	return a + "; " + b
}

// ErrorText returns the text of an error as valid UTF-8, as JSON requires, or "" for nil.
func ErrorText(err error) string {
	if err == nil {
		return ""
	}
	return strings.ToValidUTF8(err.Error(), "")
}
