package hive

import (
	"time"

	"muster/internal/agentconfig"
	"muster/wire"
)

// checkpoint is what a hive with a store saves about an agent. Unlike the hive's last report, it
// survives the loss or restore of a bucket.
type checkpoint struct {
	Revision uint64 `json:"revision"`         // life.had
	Settled  uint64 `json:"settled,omitzero"` // life.settled
	Config   string `json:"config,omitzero"`  // the config in force

	// Service is set if clients may be using the agent, so that the next process drains it.
	Service string `json:"service,omitzero"`
	DrainMS int64  `json:"drain_ms,omitzero"`
}

// checkpoints returns the state to save, by agent.
func (p *plan) checkpoints() map[string]checkpoint {
	all := map[string]checkpoint{}
	for _, a := range p.order {
		var service agentconfig.Service
		if a.listed || a.draining {
			service = a.service
		} else if a.goal() == wire.Up {
			service = a.spec.Service
		}
		c := checkpoint{a.had, a.settled, a.config, service.Name, service.Drain.Milliseconds()}
		if c != (checkpoint{}) && a.state != wire.Destroyed {
			all[a.name] = c
		}
	}
	return all
}

// restore loads what an earlier process saved.
func (p *plan) restore(k kept) {
	p.owe(k.Borrowed)
	if k.Agents == nil {
		k.Agents = deriveCheckpoints(k)
	}
	for name, c := range k.Agents {
		a := p.agent(name)
		a.had, a.settled, a.noted = c.Revision, c.Settled, c.Revision != 0
		if p.accept(a, c.Config); p.backends && c.Service != "" {
			a.service, a.listed = agentconfig.Service{Name: c.Service, Drain: time.Duration(c.DrainMS) * time.Millisecond}, true
		}
		if p.backends && a.spec.Command == nil {
			a.config = "" // it may be one that was never accepted
		}
	}
}

// deriveCheckpoints reads the store of an older release, which saved only the declaration.
func deriveCheckpoints(k kept) map[string]checkpoint {
	all := map[string]checkpoint{}
	declared, _ := read([]byte(k.Record)) // a new store has none
	for name, d := range declared {
		c := checkpoint{Config: d.config}
		if d.replaces >= k.Revision {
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
