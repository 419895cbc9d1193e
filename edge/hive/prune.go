package hive

import "slices"

// prune forgets the agents that are not declared and have nothing left on this host, and returns
// their names. An undeclared agent that may still have data is kept, so that a successor does not
// inherit it.
func (p *plan) prune() (names []string) {
	if !p.seen {
		return nil
	}
	p.order = slices.DeleteFunc(p.order, func(a *agent) bool {
		if a.declared || a.wanted != "" || a.runs || a.change != nil {
			return false
		}
		if a.spec.Command != nil || a.unidentified { // a later declaration must not fall back on this config
			p.accept(a, "")
		}
		if a.had != 0 && !a.destroyed {
			return false
		}
		if p.lookAway(a); !a.began.IsZero() { // its check has to end first
			return false
		}
		delete(p.agents, a.name)
		names, p.unkept = append(names, a.name), true
		return true
	})
	p.touched = slices.DeleteFunc(p.touched, func(a *agent) bool { return p.agents[a.name] != a })
	return names
}

// prune releases what the hive holds for agents that the plan forgets.
func (h *Hive) prune() {
	for _, name := range h.plan.prune() {
		if h.runner != nil {
			h.runner.Forget(name)
		}
		if keeper := h.leases[name]; keeper != nil {
			delete(h.leases, name)
			h.tasks.Go(func() { _ = keeper.End() }) // on failure the lease expires
		}
	}
}
