package hive

import "muster/wire"

// life tells one agent from the next of its name. An agent that was created over a destroyed one says which revision of the declaration it
// followed. What is here from that revision, or from one before it, is the former agent's: it is destroyed before anything else is done,
// also when nobody here ever saw that it was to be.
//
// What is here outlives the hive's process, so the next one goes by the last report. Nothing is begun of a new agent before a
// report says that the former one is gone: else a crash would have the new one destroyed in its place.
type life struct {
	replaces uint64 // as it is declared, 0 for none
	had      uint64 // the last revision that what is here was right by, or may have been; 0: nothing is here
	former   bool   // what is here is to be destroyed first
	stored   uint64 // what the next process would take had for
	noted    bool   // the runner keeps had beside what is here, which counts more than a report
}

// follow takes the agent's part of a declaration. A revision that is yet to come was copied from another bucket and says nothing.
func (a *agent) follow(replaces, revision uint64) {
	switch {
	case a.state == wire.Destroyed:
	case replaces != a.replaces && replaces < revision && a.had != 0 && replaces >= a.had:
		a.former, a.state = true, wire.StateUnknown
	case !a.former:
		a.had = revision
	}
	a.replaces = replaces
}

// goal is what the agent is brought to next, "" for nothing.
func (a *agent) goal() wire.State {
	if a.former && a.wanted != "" {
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
		if a.stored = revision; !a.noted {
			a.had = revision
		}
	}
	for name, line := range r.Agents {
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
