package call

import (
	"cmp"
	"maps"
	"slices"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/wire"
)

// predict computes what declare.apply would make of the agents that body names. It serves readers:
// a dry run has the subject of a write, so NATS cannot permit one without the other. The size
// limits of a whole hive are not checked.
func predict(now wire.Declaration, body wire.Apply) (map[string]wire.Agent, *wire.Error) {
	if body.IfRevision != nil && *body.IfRevision != now.Revision {
		return nil, wire.Errorf(wire.RevisionMismatch, "the hive is at revision %d", now.Revision)
	}
	then := map[string]wire.Agent{}
	for _, name := range slices.Sorted(maps.Keys(body.Agents)) {
		want := body.Agents[name]
		stored, declared := now.Agents[name]
		switch mustExist := body.Existing || want.State == ""; {
		case mustExist && now.Revision == 0:
			return nil, wire.Errorf(wire.HiveNotDeclared, "the hive is not declared")
		case mustExist && !declared:
			return nil, wire.Errorf(wire.AgentNotDeclared, "agent %s is not declared", name).With("agent", name)
		case stored.State == wire.Destroyed && want.State != wire.Destroyed:
			return nil, wire.Errorf(wire.AgentDestroyed, "agent %s is destroyed; only create brings the name back", name).With("agent", name)
		}
		config, err := nextConfig(stored.Config, *want)
		if err != nil {
			return nil, wire.Invalid("agents."+name, "agent %s: %v", name, err)
		}
		if len(config) > wire.ConfigMax {
			return nil, wire.Errorf(wire.TooLarge, "the config of agent %s has %d bytes, the limit is %d", name, len(config), wire.ConfigMax).With("agent", name)
		}
		then[name] = wire.Agent{State: cmp.Or(want.State, stored.State), Config: config}
	}
	return then, nil
}

// nextConfig returns the config that a request leaves stored, or "" for none.
func nextConfig(stored wire.Config, want wire.Agent) (config wire.Config, err error) {
	if config = cmp.Or(want.Config, stored); want.Patch != "" {
		config, err = agentconfig.Patch(stored, want.Patch)
	}
	if err != nil || agentconfig.Equal(config, "") {
		return "", err
	}
	value := jsontext.Value(config)
	err = value.Compact()
	return wire.Config(value), err
}
