package declare

import (
	"cmp"
	"slices"
	"strings"

	"muster/runtime/store"
	"muster/wire"
)

// change is what a request wants of one agent.
type change struct {
	agent  string
	state  wire.State // "": the stored state stays
	fresh  bool       // create: the agent is newly made, and whatever runs under the name is left alone
	config []byte     // nil: what is stored stays; {} removes it
	patch  []byte     // instead of config: a JSON Merge Patch of the stored one
	whole  *agent     // undo: what it is to be, byte for byte
}

// made is the agent of a change where none was before.
func (c change) made() agent {
	if c.whole != nil {
		return *c.whole
	}
	a := agent{name: c.agent, state: c.state, raw: plain(c.state), shown: plain(c.state)}
	if c.config != nil {
		return a.configured(c.config)
	}
	return a
}

// next is an agent that can be read after a change of it, and whether that is another one.
func (c change) next(a agent, revision uint64) (next agent, changed bool, err error) {
	destroyed := a.state == wire.Destroyed
	switch {
	case c.fresh && !destroyed:
		return a, false, nil
	case c.fresh && c.state != wire.Destroyed:
		next = a.with(c.state)
		if config := cmp.Or(string(c.config), string(wire.NoConfig)); a.config != nil || c.config != nil {
			next = next.configured([]byte(config))
		}
		if revision != 0 {
			next = next.after(revision)
		}
		return next, true, nil
	case destroyed && c.state != wire.Destroyed:
		return a, false, wire.Errorf(wire.AgentDestroyed, "agent %s is destroyed; only create brings the name back", c.agent).
			With("agent", c.agent)
	case c.whole != nil:
		next, changed = a.restored(*c.whole)
		return next, changed, nil
	}
	if c, err = c.patched(a.config); err != nil {
		return a, false, err
	}
	next = a
	if c.state != "" && a.state != c.state {
		next, changed = a.with(c.state), true
	}
	if c.config != nil && !c.fresh && !equalJSON(c.config, a.config) {
		next, changed = next.configured(c.config), true
	}
	return next, changed, nil
}

// redeclare applies changes to a document of a revision, all or none, and tells whether it is another one afterwards. The rules:
//
//   - Every agent that is not named stays as it is, byte for byte, except that a write drops a foreign replaces.
//   - A config that equals the stored one as a JSON value is no change.
//   - Destroyed is the end: only a fresh agent takes the name again, and notes the revision that it follows, so that its hive knows
//     what is left of the former one. Destroying it once more is nothing.
//   - A fresh agent changes nothing about one that is not destroyed, and begins without the config of one that is.
//   - An agent whose state cannot be read is not written over; the others are not held up by it.
//   - The document, and the reply that carries it, fit limit bytes; and it stays possible to destroy every agent in it.
func redeclare(d *document, revision uint64, changes []change, limit int) (changed bool, err error) {
	type step struct {
		at int // where the agent was; -1: it is new
		agent
	}
	var steps []step
	size, room, config, added := d.size, d.room, d.config, 0
	growth := 0            // of all configs, including those of destroyed agents
	first := d.json != nil // later changes of one write may find a replaces that an earlier one has set
	for _, c := range changes {
		at, found := d.find(c.agent)
		if !found {
			if c, err = c.patched(nil); err != nil {
				return false, err
			}
			next := c.made()
			added++
			size += memberSize(c.agent, len(next.raw))
			room += spare(c.state)
			config += next.quota()
			steps = append(steps, step{-1, next})
			continue
		}
		old := d.agents[at]
		if !old.state.Valid() {
			return false, wire.Errorf(wire.CorruptRecord, "what is stored of agent %s cannot be read", c.agent).With("agent", c.agent)
		}
		if first {
			old = old.withoutForeignReplaces(revision)
		}
		next, changed, err := c.next(old, revision)
		if err != nil {
			return false, err
		}
		if changed {
			size += len(next.raw) - len(old.raw)
			room += spare(next.state) - spare(old.state)
			config += next.quota() - old.quota()
			growth += len(next.config) - len(old.config)
			steps = append(steps, step{at, next})
		}
	}
	if config > max(d.config, wire.ConfigsPerHive) {
		return false, store.TooLarge("the configs of the hive's agents together", config, wire.ConfigsPerHive)
	}
	if len(steps) == 0 {
		return false, nil
	}
	needed := size
	if added > 0 || growth > 0 {
		needed += room
	}
	if needed+envelope > limit {
		hint := ""
		if slices.ContainsFunc(d.agents, func(a agent) bool { return a.state == wire.Destroyed }) {
			hint = "; muster declare prune removes destroyed agents"
		}
		return false, wire.Errorf(wire.TooLarge, "the hive's record would need %d bytes, the limit is %d%s", needed+envelope, limit, hint).
			With("size", needed+envelope).With("limit", limit)
	}
	d.size, d.room, d.config, d.json, d.shown = size, room, config, nil, nil
	if first {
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
	case added == 1: // one insertion is a copy, sorting is not
		last := d.agents[len(d.agents)-1]
		at, _ := slices.BinarySearchFunc(d.agents[:len(d.agents)-1], last.name, byName)
		copy(d.agents[at+1:], d.agents[at:])
		d.agents[at] = last
	case added > 1:
		slices.SortFunc(d.agents, func(a, b agent) int { return strings.Compare(a.name, b.name) })
	}
	return true, nil
}

// longest is the state that takes most bytes.
var longest = slices.MaxFunc(wire.States(), func(a, b wire.State) int { return cmp.Compare(len(a), len(b)) })

// spare is how many bytes an agent in that state may still grow by.
func spare(s wire.State) int { return len(longest) - len(s) }

// envelope is what a reply needs around a document: {"hive":"…","revision":…,"changed":…}, with a name and a revision of
// the greatest length.
const envelope = 160

func byName(a agent, name string) int { return strings.Compare(a.name, name) }
