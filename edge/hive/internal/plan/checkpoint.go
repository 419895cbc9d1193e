package plan

import (
	"reflect"
	"time"

	"muster/internal/agentconfig"
	"muster/wire"
)

// Checkpoint is the state that a hive saves on disk for each agent. Unlike the report, it survives
// the loss or restore of a bucket.
//
// If an agent is declared under the name of a destroyed one, its "replaces" field holds a revision
// number. If Revision is at most that number, the data on this host is the old agent's, and the
// hive destroys it before it starts the new agent.
type Checkpoint struct {
	Revision uint64 `json:"revision"`         // the latest revision that the agent's data on this host belongs to
	Settled  uint64 `json:"settled,omitzero"` // a "replaces" value that the hive has decided does not apply to that data
	Config   string `json:"config,omitzero"`  // the last config that the hive accepted as runnable

	// Service and DrainMS are set if the agent may be registered in service discovery. If a
	// restarted hive has to stop the agent, it first deregisters the agent from Service and waits
	// DrainMS milliseconds for clients to leave.
	Service string `json:"service,omitzero"`
	DrainMS int64  `json:"drain_ms,omitzero"`

	Incidents incidents `json:"incidents,omitzero"`
}

// Saved is the state that an earlier hive process left on disk.
type Saved struct {
	Revision       uint64                // of the cached declaration; 0 if there is none
	Record         string                // the cached declaration, as JSON
	StartedOffline map[string]string     // the configs of the agents that were started from it, by name
	Agents         map[string]Checkpoint // nil if an older release wrote the file
}

// MustSave reports whether the state on disk must be rewritten before any agent is changed.
func (p *Plan) MustSave() bool { return p.saveNow }

// Unsaved reports whether the state on disk is outdated, even if saving it could wait.
func (p *Plan) Unsaved() bool { return p.saveNow || p.saveSoon }

// TakeCheckpoints returns the state to save, as in [Saved], and clears [Plan.MustSave].
func (p *Plan) TakeCheckpoints() (startedOffline map[string]string, agents map[string]Checkpoint) {
	p.saveNow = false
	return p.startedOffline, p.checkpoints()
}

// checkpoints returns the state to save, by agent.
func (p *Plan) checkpoints() map[string]Checkpoint {
	all := map[string]Checkpoint{}
	for _, a := range p.sorted {
		var service agentconfig.Service
		if a.discoverable || a.draining {
			service = a.service
		} else if a.goal() == wire.Up { // about to be registered, if its config names a service
			service = a.spec.Service
		}
		c := Checkpoint{a.dataRevision, a.settled, a.config, service.Name, service.Drain.Milliseconds(), a.incidents}
		if !reflect.ValueOf(c).IsZero() && a.state != wire.Destroyed {
			all[a.name] = c
		}
	}
	return all
}

// Restore loads the state that an earlier hive process saved.
func (p *Plan) Restore(saved Saved) {
	p.restoreOffline(saved.StartedOffline)
	p.lastRecord, p.lastRevision = saved.Record, saved.Revision
	p.storeIsNew = saved.Revision == 0 && len(saved.Agents) == 0
	if saved.Agents == nil {
		saved.Agents = deriveCheckpoints(saved)
	}
	for name, c := range saved.Agents {
		a := p.agent(name)
		a.dataRevision, a.settled, a.revisionOnDisk = c.Revision, c.Settled, c.Revision != 0
		if p.acceptConfig(a, c.Config); p.opts.RunsConfigs && c.Service != "" {
			a.service, a.discoverable = agentconfig.Service{Name: c.Service, Drain: time.Duration(c.DrainMS) * time.Millisecond}, true
		}
		if p.opts.RunsConfigs && a.spec.Command == nil { // the config is not runnable
			a.config = "" // deriveCheckpoints copies configs without checking them
		}
		a.incidents = c.Incidents
	}
}

// deriveCheckpoints builds checkpoints from the file of an older release, which saved only the
// declaration.
func deriveCheckpoints(saved Saved) map[string]Checkpoint {
	all := map[string]Checkpoint{}
	// saved.Record is the declaration's JSON. If it is empty or invalid, there are no checkpoints.
	declared, _ := parseDeclaration([]byte(saved.Record))
	for name, d := range declared {
		c := Checkpoint{Config: d.config}
		// A valid "replaces" is below the declaration's revision. Any other value was copied from
		// another bucket, and must not destroy data.
		if d.replaces >= saved.Revision {
			c.Settled = d.replaces
		}
		if spec, _ := ParseConfig(d.config); d.state == wire.Up {
			c.Service, c.DrainMS = spec.Service.Name, spec.Service.Drain.Milliseconds()
		}
		if d.state != wire.Destroyed {
			all[name] = c
		}
	}
	return all
}
