package declare

import (
	"muster/internal/agentconfig"
	"muster/runtime/store"
	"muster/wire"
)

// parseChange validates what a request asks of one agent. prefix is the path of the agent's fields
// in the request.
func parseChange(name, prefix string, a wire.Agent) (c change, err error) {
	c = change{agent: name, state: a.State}
	if a.State != "" || a.Config == "" && a.Patch == "" {
		if err := checkState(prefix+"state", a.State); err != nil {
			return c, err
		}
	}
	switch {
	case a.Config != "" && a.Patch != "":
		err = wire.Invalid(prefix+"patch", "give %[1]sconfig or %[1]spatch, not both", prefix)
	case a.Config != "":
		c.config, err = compact(prefix+"config", a.Config)
	case a.Patch != "":
		c.patch, err = compact(prefix+"patch", a.Patch)
	}
	return c, err
}

// patched returns the change with its patch merged into the stored config.
func (c change) patched(stored []byte) (change, error) {
	if c.patch == nil {
		return c, nil
	}
	merged, err := agentconfig.Patch(wire.Config(stored), wire.Config(c.patch))
	switch {
	case err != nil:
		return c, wire.Errorf(wire.CorruptRecord, "cannot patch agent %s: its stored %v; replace it with config", c.agent, err).
			With("agent", c.agent)
	case string(merged) == string(stored):
	case len(merged) > wire.ConfigMax:
		return c, store.TooLarge("the patched config of agent "+c.agent, len(merged), wire.ConfigMax).With("agent", c.agent)
	default:
		c.config = []byte(merged)
	}
	return c, nil
}

// equalJSON reports whether two encoded objects are the same JSON value. Nil equals {}.
func equalJSON(a, b []byte) bool {
	return string(a) == string(b) || agentconfig.Equal(wire.Config(a), wire.Config(b))
}

// unchanged reports whether two revisions of an agent differ at most in how their JSON is written.
func unchanged(earlier, next *agent) bool {
	return earlier.state == next.state && sameReplaces(earlier, next) && equalJSON(earlier.shown, next.shown)
}

// restored returns the agent as it was in an earlier revision. An equal config keeps its present
// bytes, and so its hash.
func (a agent) restored(earlier agent) (next agent, changed bool) {
	if unchanged(&earlier, &a) {
		return a, false
	}
	if a.config != nil && string(a.config) != string(earlier.config) && equalJSON(a.config, earlier.config) {
		return earlier.configured(a.config), true
	}
	return earlier, true
}

// quota is how many bytes the agent uses of [wire.ConfigsPerHive]. A destroyed agent uses none,
// though it keeps its config for the hook that destroys it.
func (a agent) quota() int {
	if a.state == wire.Destroyed {
		return 0
	}
	return len(a.config)
}
