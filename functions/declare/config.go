package declare

import (
	"bytes"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/agentconfig"
	"muster/runtime/store"
	"muster/wire"
)

// This file validates, patches and compares agent configs. A hive shows which config it runs by
// reporting the hash of the config's stored bytes. Storing the same JSON value with different bytes
// would make the agent appear out of date, so a config is not rewritten unless its value changes.

// parseChange validates the desired state, config and patch that
// a request gives for one agent. prefix is the path of those fields in the request, such as
// "agents.web.", for error messages. The state may be omitted if there is a config or a patch.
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
		c.config, err = compactConfig(prefix+"config", a.Config)
	case a.Patch != "":
		c.patch, err = compactConfig(prefix+"patch", a.Patch)
	}
	return c, err
}

// compactConfig returns a config or patch without whitespace, and otherwise as it was sent. field
// is its path in the request.
func compactConfig(field string, config wire.Config) ([]byte, error) {
	value := jsontext.Value(config)
	if err := value.Compact(); err != nil {
		return nil, wire.Invalid(field, "%s must be %s", field, config.JSONKind())
	}
	if len(value) > wire.ConfigMax {
		return nil, store.TooLarge(field, len(value), wire.ConfigMax).With("field", field)
	}
	return value, nil
}

// resolvePatch returns c with c.config set to the result of applying c.patch to the stored config.
// It returns c unmodified if there is no patch or the patch has no effect.
func (c change) resolvePatch(stored []byte) (change, error) {
	if c.patch == nil {
		return c, nil
	}
	merged, err := agentconfig.Patch(wire.Config(stored), wire.Config(c.patch))
	switch {
	case err != nil:
		return c, wire.Errorf(wire.CorruptRecord, "cannot patch agent %s: its stored %v; send a whole config to replace it", c.agent, err).
			With("agent", c.agent)
	case string(merged) == string(stored):
	case len(merged) > wire.ConfigMax:
		return c, store.TooLarge("the patched config of agent "+c.agent, len(merged), wire.ConfigMax).With("agent", c.agent)
	default:
		c.config = []byte(merged)
	}
	return c, nil
}

// isSatisfiedBy reports whether the stored config is the requested one with pinned secrets or the mark
// of a restart.
func (c change) isSatisfiedBy(stored []byte) bool {
	hasAdditions := bytes.Contains(stored, []byte(agentconfig.RestartField)) || bytes.Contains(stored, []byte(`"version"`)) && agentconfig.MayRefer(c.requested)
	return c.requested != "" && hasAdditions && agentconfig.Satisfies(wire.Config(stored), c.requested)
}

// equalJSON reports whether two encoded objects are the same JSON value. Nil equals {}.
func equalJSON(a, b []byte) bool {
	return string(a) == string(b) || agentconfig.Equal(wire.Config(a), wire.Config(b))
}

// equalAgents reports whether two revisions of an agent differ at most in JSON formatting, such as
// key order and whitespace. sameReplaces compares the "replaces" field, which marks an agent that
// was created over a destroyed one of the same name. replyJSON holds all other fields.
func equalAgents(earlier, next *agent) bool {
	return earlier.state == next.state && sameReplaces(earlier, next) && equalJSON(earlier.replyJSON, next.replyJSON)
}

// restore returns the value to store in order to revert a to earlier, an earlier revision of the
// same agent, and reports whether that value differs from a. If the two configs are equal as JSON
// values, the result has a's config bytes, so that the config's hash does not change.
func (a agent) restore(earlier agent) (next agent, changed bool) {
	if equalAgents(&earlier, &a) {
		return a, false
	}
	if a.config != nil && string(a.config) != string(earlier.config) && equalJSON(a.config, earlier.config) {
		return earlier.withConfig(a.config), true
	}
	return earlier, true
}

// quotaUsage returns how many bytes the agent counts towards [wire.ConfigsPerHive], the limit on
// the total size of a hive's configs. A destroyed agent counts as 0, although its config stays
// stored because the hive passes it to the command that destroys the agent.
func (a agent) quotaUsage() int {
	if a.state == wire.Destroyed {
		return 0
	}
	return len(a.config)
}
