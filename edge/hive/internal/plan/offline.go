package plan

import (
	"maps"

	"muster/wire"
)

// offlineStart is the part of the plan that tracks the agents that were started from the cached
// declaration. When the live declaration arrives, the hive gives each of those agents the state
// declared there, and stops any that are not declared.
//
// "Offline start" means a start without NATS. The agent state wire.Offline is unrelated: it means
// stopped.
type offlineStart struct {
	seenLive  bool // the live declaration, or its removal, has been received
	fromCache bool // the current declaration is the cached one

	// startedOffline holds the configs of the agents started from the cached declaration, by name.
	// It is saved to disk before they are started, so that the next hive process can stop them too.
	startedOffline map[string]string
	saveNow        bool // the state on disk is outdated, and must be saved before any agent is changed
}

// SeenLive reports whether the live declaration, or its removal, has been received.
func (p *Plan) SeenLive() bool { return p.seenLive }

// restoreOffline loads the startedOffline map that an earlier hive process saved.
func (p *Plan) restoreOffline(saved map[string]string) {
	p.startedOffline = map[string]string{}
	maps.Copy(p.startedOffline, saved)
	for name, config := range saved {
		p.acceptConfig(p.agent(name), config)
	}
}

// SetCachedDeclaration applies the declaration cached on disk, whose JSON is record. A hive never
// destroys an agent based on that copy, because a newer revision, which the hive failed to cache,
// may have recreated the agent. Two kinds of entry are therefore ignored until the live declaration
// arrives: destroyed agents, and agents whose start would first destroy the data of an earlier
// agent with the same name (replacedBy).
func (p *Plan) SetCachedDeclaration(revision uint64, record []byte) error {
	declared, err := parseDeclaration(record)
	if err != nil {
		return err
	}
	maps.DeleteFunc(declared, func(name string, d declaredAgent) bool {
		return d.state == wire.Destroyed || p.agent(name).replacedBy(d.replaces, revision)
	})
	p.fromCache = true
	p.setDesired(revision, declared)
	for _, a := range p.sorted { // track all agents now, so that one write to disk saves them all
		p.trackOfflineStart(a)
	}
	return nil
}

// trackOfflineStart adds the agent to startedOffline if applying the cached declaration may start
// it. A hive applies states either with the runner, which starts nothing for "paused", or with a
// hook, which might start the agent even for "paused".
func (p *Plan) trackOfflineStart(a *agent) {
	starts := a.desiredState == wire.Up && !a.running || a.desiredState == wire.Paused && !p.opts.HasRunner
	if _, tracked := p.startedOffline[a.name]; p.fromCache && starts && !tracked {
		p.startedOffline[a.name], p.saveNow = a.config, true
	}
}

// resolveOfflineStart handles an agent in startedOffline once the live declaration is known. If the
// agent is not declared, its desired state becomes offline. The agent is removed from the map when
// it is declared or has stopped.
func (p *Plan) resolveOfflineStart(a *agent) {
	if _, tracked := p.startedOffline[a.name]; !tracked || !p.seenLive {
		return
	}
	if !a.declared {
		if a.desiredState = wire.Offline; a.state != wire.Offline {
			return
		}
		a.desiredState = "" // no desired state: the hive leaves the agent alone
	}
	delete(p.startedOffline, a.name)
	p.saveNow = true
}
