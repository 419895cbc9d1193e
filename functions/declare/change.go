package declare

import (
	"cmp"
	"slices"
	"strings"

	"muster/runtime/store"
	"muster/wire"
)

// This file holds the rules for changing a declaration, and does no I/O. Start with applyChanges.

// change is a requested modification of one agent.
type change struct {
	agent    string
	state    wire.State // "" keeps the stored state
	isCreate bool       // create op: takes effect only if the agent is absent or destroyed
	config   []byte     // nil keeps the stored config, and {} removes it
	patch    []byte     // JSON Merge Patch of the stored config; an alternative to config
	// requested is config before its secrets were pinned, or "". A stored config that differs from it
	// only in what Muster has added is kept.
	requested wire.Config
	restoreTo *agent // undo op: the complete value to restore
}

// newAgent returns the agent that c adds to a declaration that has no agent of that name.
func (c change) newAgent() agent {
	if c.restoreTo != nil {
		return *c.restoreTo
	}
	// raw is stored; replyJSON is shown in replies
	a := agent{name: c.agent, state: c.state, raw: plainEncodings[c.state], replyJSON: plainEncodings[c.state]}
	if c.config != nil {
		return a.withConfig(c.config)
	}
	return a
}

// applyTo returns the result of applying c to the existing agent a, and reports whether the result
// differs from a. The stored state of a must be valid. revision is the declaration's current
// revision.
func (c change) applyTo(a agent, revision uint64) (next agent, changed bool, err error) {
	destroyed := a.state == wire.Destroyed
	switch {
	case c.isCreate && !destroyed:
		return a, false, nil
	case c.isCreate && c.state != wire.Destroyed:
		next = a.withState(c.state)
		if config := cmp.Or(string(c.config), string(wire.NoConfig)); a.config != nil || c.config != nil { // NoConfig is {}
			next = next.withConfig([]byte(config))
		}
		if revision != 0 {
			next = next.withReplaces(revision)
		}
		return next, true, nil
	case destroyed && c.state != wire.Destroyed:
		return a, false, wire.Errorf(wire.AgentDestroyed, "agent %s is destroyed; use create to reuse the name", c.agent).
			With("agent", c.agent)
	case c.restoreTo != nil:
		next, changed = a.restore(*c.restoreTo)
		return next, changed, nil
	}
	if c, err = c.resolvePatch(a.config); err != nil { // turns c.patch into c.config
		return a, false, err
	}
	next = a
	if c.state != "" && a.state != c.state {
		next, changed = a.withState(c.state), true
	}
	if c.config != nil && !c.isCreate && !equalJSON(c.config, a.config) && !c.isSatisfiedBy(a.config) {
		next, changed = next.withConfig(c.config), true
	}
	return next, changed, nil
}

// applyChanges applies changes to d, which is stored at revision, and reports whether d changed. On
// error, d is unmodified. The rules are:
//
//   - The destroyed state is final, and destroying an agent again is a no-op. Only create can
//     reuse the name. The new agent's "replaces" field records revision, so that the hive can
//     recognize and destroy the remains of the old agent.
//   - Agents that are not named in changes are preserved byte for byte, except that every write
//     removes "foreign" replaces fields: those whose value is revision or higher. A create always
//     stores a lower value, so these were copied from another bucket.
//   - A config that equals the stored config as a JSON value is not a change.
//   - Create does not modify an agent that is not destroyed, and does not inherit the config of a
//     destroyed agent.
//   - An agent with an invalid stored state is never overwritten, and does not block changes to
//     other agents.
//   - The document and a reply that contains it fit in limit bytes. A change that adds an agent or
//     grows a config must also leave headroom, the sum of the agents' stateHeadroom, so that every
//     agent can still be destroyed.
func applyChanges(d *document, revision uint64, changes []change, limit int) (changed bool, err error) {
	type step struct {
		at int // index in d.agents; -1 for a new agent
		agent
	}
	// Compute all steps and check the limits before modifying d.
	var steps []step
	size, headroom, configBytes, added := d.size, d.headroom, d.configBytes, 0
	configGrowth := 0 // bytes added to the configs of existing agents, including destroyed agents
	// The store batches several requests into one write. Only the first request that modifies d may
	// drop foreign replaces fields: a create earlier in the batch sets its field to revision, so a
	// later request would mistake that field for a foreign one.
	isFirstChange := d.agentsJSON != nil // the cached encoding, which any modification clears
	for _, c := range changes {
		at, found := d.find(c.agent)
		if !found {
			if c, err = c.resolvePatch(nil); err != nil {
				return false, err
			}
			next := c.newAgent()
			added++
			size += agentSize(c.agent, len(next.raw))
			headroom += stateHeadroom(c.state)
			configBytes += next.quotaUsage()
			steps = append(steps, step{-1, next})
			continue
		}
		old := d.agents[at]
		if !old.state.Valid() {
			return false, wire.Errorf(wire.CorruptRecord, "cannot change agent %s: its stored state is invalid", c.agent).With("agent", c.agent)
		}
		if isFirstChange {
			old = old.withoutForeignReplaces(revision)
		}
		next, changed, err := c.applyTo(old, revision)
		if err != nil {
			return false, err
		}
		if changed {
			size += len(next.raw) - len(old.raw)
			headroom += stateHeadroom(next.state) - stateHeadroom(old.state)
			configBytes += next.quotaUsage() - old.quotaUsage()
			configGrowth += len(next.config) - len(old.config)
			steps = append(steps, step{at, next})
		}
	}
	// ConfigsPerHive is the quota for the total bytes of config, not counting destroyed agents. A
	// declaration that already exceeds it may be changed, but its usage may not grow.
	if configBytes > max(d.configBytes, wire.ConfigsPerHive) {
		return false, store.TooLarge("the total size of the hive's agent configs", configBytes, wire.ConfigsPerHive)
	}
	if len(steps) == 0 {
		return false, nil
	}
	// Adding agents or growing configs must leave space for every agent to change to longestState.
	// Other changes may use that space.
	needed := size
	if added > 0 || configGrowth > 0 {
		needed += headroom
	}
	if needed+replyOverhead > limit {
		hint := ""
		if slices.ContainsFunc(d.agents, func(a agent) bool { return a.state == wire.Destroyed }) {
			hint = "; muster declare prune removes destroyed agents"
		}
		return false, wire.Errorf(wire.TooLarge, "the hive's declaration would need %d bytes, the limit is %d%s", needed+replyOverhead, limit, hint).
			With("size", needed+replyOverhead).With("limit", limit)
	}
	d.size, d.headroom, d.configBytes, d.agentsJSON, d.replyJSON = size, headroom, configBytes, nil, nil
	if isFirstChange {
		d.dropForeignReplaces(revision)
	}
	for _, s := range steps {
		if s.at >= 0 {
			d.agents[s.at] = s.agent
		} else {
			d.agents = append(d.agents, s.agent)
		}
	}
	switch {
	case added == 1: // inserting one agent is cheaper than sorting
		last := d.agents[len(d.agents)-1]
		at, _ := slices.BinarySearchFunc(d.agents[:len(d.agents)-1], last.name, byName)
		copy(d.agents[at+1:], d.agents[at:])
		d.agents[at] = last
	case added > 1:
		slices.SortFunc(d.agents, func(a, b agent) int { return strings.Compare(a.name, b.name) })
	}
	return true, nil
}

// longestState is the state with the longest name.
var longestState = slices.MaxFunc(wire.States(), func(a, b wire.State) int { return cmp.Compare(len(a), len(b)) })

// stateHeadroom returns the number of bytes by which a state change can grow an agent in state s.
func stateHeadroom(s wire.State) int { return len(longestState) - len(s) }

// replyOverhead is an upper bound on the bytes that a reply adds around a document:
// {"hive":"…","revision":…,"changed":…} with the longest possible name and revision.
const replyOverhead = 160

func byName(a agent, name string) int { return strings.Compare(a.name, name) }
