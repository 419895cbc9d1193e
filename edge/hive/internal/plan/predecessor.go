package plan

import (
	"maps"

	"muster/runtime/store"
	"muster/wire"
)

// lineage, which is embedded in agent, tracks whether the data of an agent on this host belongs to
// the currently declared agent or to a predecessor. A predecessor is an earlier agent of the same
// name that was destroyed in the declaration.
//
// An agent that is created over a destroyed one has a "replaces" field, which holds the last
// revision before its creation. Data from that revision or an earlier one belongs to the
// predecessor. The hive destroys such data before it starts the new agent, even if it never saw the
// revision that declared the predecessor destroyed.
//
// The data outlives the hive process, so the next process reads the data's revision from the last
// report. The new agent therefore starts only after a stored report shows that the predecessor is
// gone. Otherwise, after a crash, the next process would read the predecessor's revision, attribute
// the new agent's data to it, and destroy that data.
//
// The data's revision is recorded in the report, in the hive's cache on disk and in the runner's
// state file. Each may be outdated, so the hive uses the highest of the three, which errs towards
// retaining the data. Before destroying data, the hive also looks up "replaces" in the
// declaration's history, because a record that was copied from another bucket carries that bucket's
// revision numbers, which mean nothing here.
type lineage struct {
	replaces         uint64 // the declared "replaces" value; 0 for none
	dataRevision     uint64 // latest declaration revision whose agent owns, or may own, the data; 0 if there is no data
	destroyFirst     bool   // the data belongs to a predecessor and must be destroyed first
	reportedRevision uint64 // the dataRevision that a restarted hive would read from the report
	revisionOnDisk   bool   // dataRevision is also saved on the host's disk

	settled           uint64 // highest "replaces" for which the hive decided to retain the data; never acted on again
	unverified        bool   // "replaces" would destroy the data, but has not been checked against the history yet
	reportedDestroyed bool   // an earlier hive process reported the agent destroyed, and it is still declared so
}

// replacedBy reports whether a "replaces" value, declared in the given revision, marks the data on
// this host as a predecessor's. A genuine value is always below that revision. Any other value was
// copied from another bucket and is ignored.
func (a *agent) replacedBy(replaces, revision uint64) bool {
	return a.dataRevision != 0 && a.dataRevision <= replaces && replaces < revision && replaces != a.settled
}

// applyReplaces applies an agent's "replaces" value from the current declaration, whose revision is
// p.revision.
func (p *Plan) applyReplaces(a *agent, replaces uint64) {
	replaced := a.replacedBy(replaces, p.revision) && (replaces != a.replaces || a.unverified)
	a.replaces, a.unverified = replaces, false
	switch {
	case a.state == wire.Destroyed || a.destroyFirst:
		a.settled = 0
	case replaced && p.verifiesHistory:
		a.unverified = true
	default:
		p.settle(a, replaced)
	}
}

// settle records whose data is on this host: a predecessor's if replaced is true, and otherwise the
// declared agent's.
func (p *Plan) settle(a *agent, replaced bool) {
	if replaced {
		a.destroyFirst, a.state = true, wire.StateUnknown
		return
	}
	a.dataRevision, a.settled, p.saveNow = p.revision, max(a.settled, a.replaces), true
}

// dataDestroyed records that the agent's data is gone. A new agent of the same name inherits
// nothing, not even the last accepted config as a fallback for an invalid one.
func (p *Plan) dataDestroyed(a *agent) {
	a.dataRevision, a.settled, a.destroyFirst, a.unverified, p.saveSoon = 0, 0, false, false, true
	p.acceptConfig(a, "")
	p.admit(a)
}

// PastRevision is an entry in the history of the hive's declaration.
type PastRevision struct {
	Revision     uint64
	Record       []byte // the encoded declaration
	NewerEntries uint64 // number of entries that follow it
}

// confirms reports whether an agent's "replaces" value was written by a create request in this
// bucket. r is the first entry at or after revision replaces. A create request sets "replaces" to
// the revision that it overwrites, so r must be exactly that revision and contain the predecessor.
func (r PastRevision) confirms(agent string, replaces uint64) bool {
	if r.Revision != replaces {
		return false
	}
	agents, err := parseDeclaration(r.Record)
	predecessor, found := agents[agent]
	// An agent with the same replaces value is the agent itself, not its predecessor.
	return err == nil && found && predecessor.replaces != replaces
}

// MayHaveEvicted reports whether the revision replaces may have been dropped from a full history. The
// value can then be neither confirmed nor refuted.
func (r PastRevision) MayHaveEvicted(replaces uint64) bool {
	return r.Revision != replaces && r.NewerEntries+1 >= store.KeptRevisions
}

// NextUnverified returns a "replaces" value that is waiting for [Plan.Verify], or 0.
func (p *Plan) NextUnverified() uint64 {
	for _, a := range p.sorted {
		if a.unverified && a.desiredState != "" { // desiredState is "" for an undeclared agent
			return a.replaces
		}
	}
	return 0
}

// Verify decides whose data is on this host for each agent whose unverified "replaces" has the
// given value. past is the declaration's first stored revision at or after that value. verify
// returns the agents for which past does not confirm the value, which may then have been copied
// from another bucket. Their data is retained.
func (p *Plan) Verify(replaces uint64, past PastRevision) (retained []string) {
	for _, a := range p.sorted {
		if !a.unverified || a.desiredState == "" || a.replaces != replaces {
			continue
		}
		a.unverified = false
		if p.settle(a, past.confirms(a.name, replaces)); !a.destroyFirst {
			retained = append(retained, a.name)
		}
		p.admit(a)
		p.resetForNewGoal(a) // clears the agent's errors and backoff if its goal has changed
	}
	return retained
}

// goal returns the state to apply to the agent next, or "" to leave it alone. It is the desired
// state, except that a predecessor is destroyed first. The result is "" in two further cases: while
// "replaces" is unverified, and while the agent has a process from an earlier run of the hive whose
// config is unknown (unidentified) and its declared config cannot be run yet.
func (a *agent) goal() wire.State {
	switch {
	case a.unverified, a.unidentified && a.keepsOldConfig() && !a.destroyFirst:
		return ""
	case a.destroyFirst && a.desiredState != "":
		return wire.Destroyed
	}
	return a.desiredState
}

// awaitsReport reports whether the agent's next change must wait for a new report to be stored,
// because a hive restarted with the old report would destroy the data that the change creates.
// revision is that of the current declaration.
func (a *agent) awaitsReport(revision uint64) bool {
	return a.goal() != wire.Destroyed && a.reportedRevision != 0 && a.replaces >= a.reportedRevision && a.replaces < revision
}

// dataRevisions returns the dataRevision of each agent that has data according to a report. That is
// r.WantedRevision, the revision that the hive was applying, unless r.Before lists another one for
// the agent.
func dataRevisions(r wire.Report) map[string]uint64 {
	revisions := map[string]uint64{}
	for name, a := range r.Agents {
		if a.State != wire.Destroyed && r.WantedRevision != 0 {
			revisions[name] = r.WantedRevision
		}
	}
	maps.Copy(revisions, r.Before)
	return revisions
}

// LoadLastReport restores state from the last report of the previous hive process.
func (p *Plan) LoadLastReport(r wire.Report) {
	for name, revision := range dataRevisions(r) {
		a := p.agent(name)
		a.reportedRevision, a.dataRevision, a.settled = revision, max(a.dataRevision, revision), max(a.settled, r.Settled[name])
	}
	for name, entry := range r.Agents {
		if entry.State == wire.Destroyed {
			p.agent(name).reportedDestroyed = true
		}
		// Retain the previous process's observations of the agent, unless this process has already
		// had a state to apply to it (hadGoal).
		if a := p.agents[name]; a != nil && !a.hadGoal && entry.Observed != nil {
			a.previous = &previousStatus{entry, r.WantedRevision}
		}
	}
	p.expectData(r)
}

// reportSent records that the write of r has begun. A restarted hive may read r from now on, even
// if the write is never acknowledged. An agent that already has a reportedRevision keeps it until
// ReportStored, because the old report may still be the stored one.
func (p *Plan) reportSent(r wire.Report) {
	for name, revision := range dataRevisions(r) {
		if a := p.agents[name]; a.reportedRevision == 0 {
			a.reportedRevision = revision
		}
	}
}

// ReportStored records that the write of a report was acknowledged.
func (p *Plan) ReportStored(r wire.Report) {
	revisions := dataRevisions(r)
	for _, a := range p.sorted {
		a.reportedRevision = revisions[a.name]
	}
}
