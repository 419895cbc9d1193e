package hive

import "slices"

// prune removes from the plan (the hive's state machine) the agents that are no longer in the
// hive's declaration (its desired state) and have no process or data left on this host, and returns
// their names. An undeclared agent that may still have data stays in the plan, because the hive
// needs its dataRevision to recognize and destroy that data if the name is used for a new agent.
func (p *plan) prune() (names []string) {
	if !p.seenLive { // no declaration has arrived from NATS yet; a cached one may be outdated
		return nil
	}
	p.sorted = slices.DeleteFunc(p.sorted, func(a *agent) bool {
		if a.declared || p.held[a.name] != "" || a.desiredState != "" || a.running || a.change != nil || a.fetching != "" {
			return false
		}
		// Clear the agent's config, so that the hive does not fall back on it if the agent is
		// declared again with an invalid one. An unidentified agent is one whose process the hive
		// adopted without knowing its config.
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
		names, p.saveNow = append(names, a.name), true // saveNow: write the hive's state to disk
		return true
	})
	p.leaseUpdates = slices.DeleteFunc(p.leaseUpdates, func(a *agent) bool { return p.agents[a.name] != a })
	return names
}

// prune prunes the plan. For each removed agent, it drops the state in the runner (the optional
// process supervisor) and ends the lease that registers the agent in service discovery.
func (h *Hive) prune() {
	for _, name := range h.plan.prune() {
		if h.runner != nil {
			h.runner.Forget(name)
		}
		if renewer := h.leases[name]; renewer != nil {
			delete(h.leases, name)
			h.tasks.Go(func() { _ = renewer.End() }) // on failure the lease expires
		}
	}
}
