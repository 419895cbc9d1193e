package hive

import (
	"time"

	"muster/internal/agentconfig"
	"muster/wire"
)

// checkpoint is the state that a hive saves on disk for each agent (a program that it manages).
// Unlike the status report that the hive writes to NATS, it survives the loss or restore of a
// bucket.
type checkpoint struct {
	Revision uint64 `json:"revision"`         // lineage.dataRevision: the declaration revision that the agent's data belongs to
	Settled  uint64 `json:"settled,omitzero"` // lineage.settled: a "replaces" value that must not destroy that data
	Config   string `json:"config,omitzero"`  // the last accepted config

	// Service and DrainMS are set if clients may be using the agent as a backend, so that the next
	// hive process drains it before stopping it.
	Service string `json:"service,omitzero"`
	DrainMS int64  `json:"drain_ms,omitzero"`
}

// checkpoints returns the state to save, by agent.
func (p *plan) checkpoints() map[string]checkpoint {
	all := map[string]checkpoint{}
	for _, a := range p.sorted {
		var service agentconfig.Service
		if a.discoverable || a.draining {
			service = a.service
		} else if a.goal() == wire.Up {
			service = a.spec.Service
		}
		c := checkpoint{a.dataRevision, a.settled, a.config, service.Name, service.Drain.Milliseconds()}
		if c != (checkpoint{}) && a.state != wire.Destroyed {
			all[a.name] = c
		}
	}
	return all
}

// restore loads the state that an earlier hive process saved.
func (p *plan) restore(saved savedState) {
	p.restoreOffline(saved.StartedOffline)
	if saved.Agents == nil {
		saved.Agents = deriveCheckpoints(saved)
	}
	for name, c := range saved.Agents {
		a := p.agent(name)
		a.dataRevision, a.settled, a.revisionOnDisk = c.Revision, c.Settled, c.Revision != 0
		if p.accept(a, c.Config); p.runsConfigs && c.Service != "" {
			a.service, a.discoverable = agentconfig.Service{Name: c.Service, Drain: time.Duration(c.DrainMS) * time.Millisecond}, true
		}
		if p.runsConfigs && a.spec.Command == nil {
			a.config = "" // a derived checkpoint may hold a config that was never accepted
		}
	}
}

// deriveCheckpoints builds checkpoints from the file of an older release, which saved only the
// declaration (the desired state of all agents).
func deriveCheckpoints(saved savedState) map[string]checkpoint {
	all := map[string]checkpoint{}
	declared, _ := parseDeclaration([]byte(saved.Record)) // a new store has none
	for name, d := range declared {
		c := checkpoint{Config: d.config}
		if d.replaces >= saved.Revision { // not a past revision, so it was copied from another bucket
			c.Settled = d.replaces
		}
		if spec, _ := parseConfig(d.config); d.state == wire.Up {
			c.Service, c.DrainMS = spec.Service.Name, spec.Service.Drain.Milliseconds()
		}
		if d.state != wire.Destroyed {
			all[name] = c
		}
	}
	return all
}
