package apply

import (
	"cmp"
	"maps"
	"slices"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/wire"
)

// predict is a client-side dry run of body, a declare.apply request. current is the hive's
// declaration; its Revision is 0 if there is none. predict returns the resulting state and config
// of each agent in body, or the error that the op would return. It checks the size of each config,
// but not the limits on the total size of a declaration.
//
// `muster apply --diff` uses predict for read-only users. A server-side dry run has the same
// subject as a real write, so NATS permissions cannot allow one without the other.
func predict(current wire.Declaration, body wire.Apply) (map[string]wire.Agent, *wire.Error) {
	if body.IfRevision != nil && *body.IfRevision != current.Revision {
		return nil, wire.Errorf(wire.RevisionMismatch, "the hive is at revision %d", current.Revision)
	}
	next := map[string]wire.Agent{}
	for _, name := range slices.Sorted(maps.Keys(body.Agents)) {
		requested := body.Agents[name]
		stored, declared := current.Agents[name]
		// The agent must already exist if body.Existing forbids new agents, or if the request gives
		// no state, which a new agent would need.
		switch mustExist := body.Existing || requested.State == ""; {
		case mustExist && current.Revision == 0:
			return nil, wire.Errorf(wire.HiveNotDeclared, "the hive is not declared")
		case mustExist && !declared:
			return nil, wire.Errorf(wire.AgentNotDeclared, "agent %s is not declared", name).With("agent", name)
		case stored.State == wire.Destroyed && requested.State != wire.Destroyed:
			return nil, wire.Errorf(wire.AgentDestroyed, "agent %s is destroyed; use create to reuse the name", name).With("agent", name)
		}
		config, err := nextConfig(stored.Config, *requested)
		if err != nil {
			return nil, wire.Invalid("agents."+name, "agent %s: %v", name, err)
		}
		if len(config) > wire.ConfigMax {
			return nil, wire.Errorf(wire.TooLarge, "the config of agent %s is %d bytes; the limit is %d", name, len(config), wire.ConfigMax).With("agent", name)
		}
		next[name] = wire.Agent{State: cmp.Or(requested.State, stored.State), Config: config}
	}
	return next, nil
}

// nextConfig returns an agent's config after the request, as compact JSON, or "" if it has none. A
// request can replace the stored config, merge-patch it, or leave it unchanged.
func nextConfig(stored wire.Config, requested wire.Agent) (config wire.Config, err error) {
	if config = cmp.Or(requested.Config, stored); requested.Patch != "" {
		config, err = agentconfig.Patch(stored, requested.Patch)
	}
	if err != nil || agentconfig.Equal(config, "") {
		return "", err
	}
	value := jsontext.Value(config)
	err = value.Compact()
	return wire.Config(value), err
}
