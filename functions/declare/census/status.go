package census

import (
	"cmp"
	"fmt"
	"time"

	"muster/internal/fleet"
	"muster/internal/fleet/packed"
	"muster/wire"
)

// syncStatus is the result of comparing a hive's declaration with its latest report.
type syncStatus struct {
	status        string // wire.HiveInSync, HiveOff or HiveSilent
	since         int64  // when the hive entered that status, in Unix ns; 0 if it is in sync
	corruptBucket string // bucket in which a record of the hive cannot be decoded; "" for none
	alsoSilent    bool   // a corrupt record decides the status, but the hive has also stopped reporting
}

// syncInput returns the hive-wide input for package fleet as of now, in Unix ns.
func (h *hive) syncInput(now int64) fleet.Hive {
	r := h.report
	if r == nil {
		return fleet.Hive{Revision: h.revision}
	}
	return fleet.Hive{Revision: h.revision, HasReport: true, Follows: r.appliedRevision, Age: time.Duration(now - r.storedAt), Problem: r.problem}
}

// evaluate returns the status of a declared hive as of now, in Unix ns. corruptLabels means that
// the caller is selecting hives by label and this hive's labels cannot be decoded. A hive with a
// corrupt record counts as out of sync.
func (h *hive) evaluate(now int64, corruptLabels bool) syncStatus {
	r, cause := h.report, h.syncInput(now).Check()
	silent := r != nil && cause == fleet.Silent
	switch {
	case !h.desired.readable:
		return syncStatus{wire.HiveOff, h.declaredAt, wire.BucketWanted, silent}
	case corruptLabels:
		return syncStatus{wire.HiveOff, h.labels.storedAt, wire.BucketLabels, silent}
	case r == nil:
		return syncStatus{status: wire.HiveSilent, since: h.declaredAt}
	case !r.readable:
		return syncStatus{wire.HiveOff, r.storedAt, wire.BucketReported, silent}
	case cause == fleet.Silent:
		return syncStatus{status: wire.HiveSilent, since: r.storedAt}
	}
	switch h.compareAgents(); {
	case cause == fleet.InSync && !r.outOfSync:
		return syncStatus{status: wire.HiveInSync}
	case r.appliedRevision != h.revision:
		return syncStatus{status: wire.HiveOff, since: h.declaredAt}
	}
	return syncStatus{status: wire.HiveOff, since: cmp.Or(r.outOfSyncSince, h.declaredAt)}
}

// compareAgents compares the reported agents with the declared ones, and stores the results in
// h.report. It does nothing if they are already there; a new report or declaration invalidates
// them.
func (h *hive) compareAgents() {
	r := h.report
	if r.compared {
		return
	}
	r.compared, r.outOfSync, r.outOfSyncSince = true, false, 0
	r.hasUndeclared, r.hasCrashing, r.hasDataAtRisk, r.hasWarning = false, false, false, false
	for _, got := range h.outOfSyncAgents {
		if r.outOfSync = true; got.Since != 0 && (r.outOfSyncSince == 0 || got.Since < r.outOfSyncSince) {
			r.outOfSyncSince = got.Since
		}
	}
	for range h.undeclaredAgents {
		r.hasUndeclared = true
	}
	for want, got := range h.agentPairs {
		kind := r.attention[want.Name].Kind
		r.hasCrashing = r.hasCrashing || kind == wire.NoticeCrashing
		r.hasDataAtRisk = r.hasDataAtRisk || kind == wire.NoticeDataAtRisk
		r.hasWarning = r.hasWarning || got.Warning != ""
	}
}

// agentPairs yields each declared agent with its entry in the report. The entry is the zero value
// if the report does not list the agent.
func (h *hive) agentPairs(yield func(want packed.Declared, got packed.Reported) bool) {
	// Both lists are sorted by name and packed into strings, which Next and Seek consume.
	for desired, reported := h.desired.agents, h.report.agents; desired != ""; {
		want := desired.Next()
		if got, _ := reported.Seek(want.Name); !yield(want, got) {
			return
		}
	}
}

// outOfSyncAgents yields the agents that are out of sync for a reason other than a hive-wide
// problem. It adjusts each reported entry for display. State becomes unknown if the report omits
// the agent or describes a destroyed agent of the same name. Error gains advice to upgrade the hive
// if its release lacks a feature that the config requires.
func (h *hive) outOfSyncAgents(yield func(want packed.Declared, got packed.Reported) bool) {
	in := h.syncInput(h.report.storedAt) // as of the report's arrival, so that its age is ignored
	for want, got := range h.agentPairs {
		if cause := in.Agent(want.Declared, got.Reported); cause == fleet.InSync || cause == fleet.HiveProblem {
			continue
		}
		got.State, got.Error = in.State(want.Declared, got.Reported), h.report.release.AgentError(in, want.Declared, got.Reported, want.Needs)
		if !yield(want, got) {
			return
		}
	}
}

// fleetLine returns the hive's entry in [wire.Fleet.Worst]. An error that the hive reported takes
// precedence over a description derived from the comparison.
func (h *hive) fleetLine(v syncStatus) wire.FleetLine {
	l := wire.FleetLine{Hive: h.name, Why: v.status, Since: time.Unix(0, v.since).UTC(), Agents: []string{}}
	switch {
	case v.corruptBucket != "":
		l.Code, l.Error = wire.CorruptRecord, "the hive's record in "+v.corruptBucket+" cannot be read"
		if v.alsoSilent {
			l.Error += ", and the hive has stopped reporting"
		}
	case h.report == nil:
		l.Error = "the hive has never reported"
	case v.status == wire.HiveOff:
		h.describeAgents(&l)
	}
	return l
}

// describeAgents fills in the agents and errors of a hive that is out of sync.
func (h *hive) describeAgents(l *wire.FleetLine) {
	r, behind := h.report, ""
	if r.appliedRevision != h.revision {
		behind = fmt.Sprintf("the hive last reported on revision %d; its declaration is at revision %d", r.appliedRevision, h.revision)
	}
	faults := byAgent{}
	for want, got := range h.outOfSyncAgents {
		if !faults.add(want.Name, cmp.Or(got.Error, behind, describeMismatch(want, got))) {
			break
		}
		l.Agents = append(l.Agents, truncate(want.Name))
	}
	l.Problem, l.Error = r.problem, cmp.Or(r.problem, faults.String(), behind)
	for name, text := range h.agentsNeedingAttention {
		// The error of an agent that is down already describes its crash.
		if fault, isListed := faults[name]; !isListed {
			faults.add(name, text)
		} else if notice := r.attention[name].Notice; notice != "" {
			faults[name] = notice + "; " + fault
		}
	}
	if len(faults) > 0 {
		l.ByAgent = faults
	}
}

// describeMismatch explains how an out-of-sync agent differs from its declaration.
func describeMismatch(want packed.Declared, got packed.Reported) string {
	switch string(want.State) {
	case "":
		return "the declared state of " + want.Name + " cannot be read"
	case string(got.State):
		return want.Name + " does not have the declared config"
	}
	return fmt.Sprintf("%s is %s and should be %s", want.Name, got.State, want.State)
}
