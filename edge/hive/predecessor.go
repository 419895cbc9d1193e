package hive

import "muster/wire"

// life tells one agent from the next of its name. An agent that was created over a destroyed one says which revision of the declaration it
// followed. What is here from that revision, or from one before it, is the former agent's: it is destroyed before anything else is done,
// also when nobody here ever saw that it was to be.
//
// What is here outlives the hive's process, so the next one goes by the last report. Nothing is begun of a new agent before a
// report says that the former one is gone: else a crash would have the new one destroyed in its place.
//
// Destroying data needs all evidence to agree. The report, the store and the runner's note may each
// be outdated, so the highest revision counts. And replaces is checked against the declaration's
// history, because a record copied from another bucket carries that bucket's numbers.
type life struct {
	replaces uint64 // as it is declared, 0 for none
	had      uint64 // the last revision that what is here was right by, or may have been; 0: nothing is here
	former   bool   // what is here is to be destroyed first
	stored   uint64 // what the next process would take had for
	noted    bool   // had is saved in the store

	settled    uint64 // the highest replaces under which the agent's data was kept; it never destroys that data
	unverified bool   // replaces would destroy the data, and has not been checked against the history yet
	destroyed  bool   // an earlier process reported it destroyed, and it is still declared so
}

// replacedBy reports whether a replaces value in a declaration says that the data on this host
// belongs to a predecessor. A value that is not below the revision was copied from another bucket.
func (a *agent) replacedBy(replaces, revision uint64) bool {
	return a.had != 0 && a.had <= replaces && replaces < revision && replaces != a.settled
}

// follow applies an agent's replaces value from the current declaration.
func (p *plan) follow(a *agent, replaces uint64) {
	replaced := a.replacedBy(replaces, p.revision) && (replaces != a.replaces || a.unverified)
	a.replaces, a.unverified = replaces, false
	switch {
	case a.state == wire.Destroyed || a.former:
		a.settled = 0
	case replaced && p.verifies:
		a.unverified = true
	default:
		p.settle(a, replaced)
	}
}

// settle decides whether the data on this host belongs to a predecessor or to the declared agent.
func (p *plan) settle(a *agent, replaced bool) {
	if replaced {
		a.former, a.state = true, wire.StateUnknown
		return
	}
	a.had, a.settled, p.unkept = p.revision, max(a.settled, a.replaces), true
}

// clearLife records that the agent's data is gone. A successor inherits nothing, not even a config
// to fall back on.
func (p *plan) clearLife(a *agent) {
	a.had, a.settled, a.former, a.unverified, p.saveSoon = 0, 0, false, false, true
	p.accept(a, "")
	p.admit(a)
}

// nextUnverified returns a replaces value that is waiting for [plan.verify], or 0.
func (p *plan) nextUnverified() uint64 {
	for _, a := range p.order {
		if a.unverified && a.wanted != "" {
			return a.replaces
		}
	}
	return 0
}

// verify settles the agents that are waiting for a replaces value to be checked against the
// declaration's history. It returns the agents whose value turned out to be copied.
func (p *plan) verify(replaces uint64, past pastRevision) (copied []string) {
	for _, a := range p.order {
		if !a.unverified || a.wanted == "" || a.replaces != replaces {
			continue
		}
		a.unverified = false
		if p.settle(a, past.confirms(a.name, replaces)); !a.former {
			copied = append(copied, a.name)
		}
		p.admit(a)
		p.anew(a)
	}
	return copied
}

// goal is what the agent is brought to next, "" for nothing.
func (a *agent) goal() wire.State {
	switch {
	case a.unverified, a.unidentified && a.rejected != "" && !a.former:
		return ""
	case a.former && a.wanted != "":
		return wire.Destroyed
	}
	return a.wanted
}

// waits tells whether the next process, should it begin now, would destroy what is about to be begun.
func (a *agent) waits(revision uint64) bool {
	return a.goal() != wire.Destroyed && a.stored != 0 && a.replaces >= a.stored && a.replaces < revision
}

// remains is what a report says of what is here: by which revision it was right, by agent.
func remains(r wire.Report) map[string]uint64 {
	had := map[string]uint64{}
	for name, a := range r.Agents {
		if a.State != wire.Destroyed && r.WantedRevision != 0 {
			had[name] = r.WantedRevision
		}
	}
	for name, revision := range r.Before {
		had[name] = revision
	}
	return had
}

// recall takes the last report of an earlier process.
func (p *plan) recall(r wire.Report) {
	for name, revision := range remains(r) {
		a := p.agent(name)
		a.stored, a.had, a.settled = revision, max(a.had, revision), max(a.settled, r.Settled[name])
	}
	for name, line := range r.Agents {
		if line.State == wire.Destroyed {
			p.agent(name).destroyed = true
		}
		if a := p.agents[name]; a != nil && !a.wished && line.Observed != nil {
			a.earlier = &recalled{line, r.WantedRevision}
		}
	}
}

// sent takes a report that may be stored from now on.
func (p *plan) sent(r wire.Report) {
	for name, revision := range remains(r) {
		if a := p.agents[name]; a.stored == 0 {
			a.stored = revision
		}
	}
}

// told takes a report that was stored.
func (p *plan) told(r wire.Report) {
	had := remains(r)
	for _, a := range p.order {
		a.stored = had[a.name]
	}
}
