package declare

import (
	"cmp"
	"maps"
	"slices"

	"muster/wire"
)

// touch is what became of an agent behind some revision.
type touch struct {
	Revision uint64 `json:"revision"` // of its last change
	By       string `json:"by"`

	removed   bool   // that change was the removal of its hive
	destroyed bool   // by any of its changes
	last      *agent // as it was when it was last there
}

// touches are those of all agents that were changed behind some revision.
type touches map[string]touch

// note adds what the next revision has changed.
func (all touches) note(changed []difference, revision uint64, by string, removal bool) {
	for _, d := range changed {
		t := all[d.name]
		if d.from != nil {
			t.last = d.from
		}
		if d.to != nil && !isDestroyed(t.last) && (isDestroyed(d.to) || replaced(t.last, d.to)) {
			t.destroyed = true
		}
		t.Revision, t.By, t.removed = revision, by, removal
		all[d.name] = t
	}
}

func isDestroyed(a *agent) bool { return a != nil && a.state == wire.Destroyed }

// replaced tells whether another agent has taken the name. One write may carry both the destroy and the create.
func replaced(from, to *agent) bool {
	return from != nil && to != nil && to.replaces > from.replaces && !sameReplaces(from, to)
}

// reverse lists the changes of now that take back what one revision did. It refuses when somebody has changed one of those agents
// since, unless that left it as undoing would.
func reverse(did []difference, removal bool, now *document, since touches) ([]change, error) {
	var changes []change
	var first string
	overtaken := touches{}
	for _, d := range did {
		present := now.agent(d.name)
		want, err := former(d, present, removal)
		if err != nil {
			return nil, err
		}
		t, touched := since[d.name]
		switch {
		case !touched:
			changes = append(changes, change{agent: d.name, state: want.state, whole: &want})
		case present != nil && equalJSON(present.shown, want.shown):
		case len(overtaken) < shownAgents:
			if overtaken[d.name] = t; first == "" {
				first = d.name
			}
		}
	}
	if len(overtaken) > 0 {
		return nil, wire.Errorf(wire.Overtaken, "agent %s was changed again in revision %d, so nothing was undone; name the other agents, or set this one",
			first, overtaken[first].Revision).With("agents", overtaken)
	}
	return changes, nil
}

// rewind lists the changes of now that make it what it was then, and the agents that are left as they are: those destroyed since.
func rewind(then, now *document, since touches) (changes []change, left []string, err error) {
	for _, name := range slices.Sorted(maps.Keys(since)) {
		if since[name].destroyed {
			left = append(left, name)
		}
	}
	for _, d := range differences(then, now) {
		t := since[d.name]
		if t.destroyed {
			continue
		}
		if d.to == nil && isDestroyed(d.from) && !isDestroyed(t.last) { // created again before it went, and its hive may have it still
			d.to = t.last
		}
		want, err := former(d, d.to, t.removed)
		if err != nil {
			return nil, nil, err
		}
		if replaced(cmp.Or(d.to, t.last), &want) { // the note went with the hive; back again it would say that this one was destroyed
			want = decodeAgent(d.name, want.shown)
		}
		changes = append(changes, change{agent: d.name, state: want.state, whole: &want})
	}
	return changes, left, nil
}

// former is an agent as undoing a difference leaves it. Undoing destroys nothing, since that cannot be undone in turn: what was not there
// becomes offline. Nor does it start what went with its hive, which may run elsewhere by now.
func former(d difference, present *agent, removal bool) (agent, error) {
	switch {
	case d.from != nil && !d.from.state.Valid():
		return agent{}, wire.Errorf(wire.CorruptRecord, "what was stored of agent %s then cannot be read", d.name).With("agent", d.name)
	case d.to == nil && removal && !isDestroyed(d.from):
		return d.from.with(wire.Offline), nil
	case d.to == nil, isDestroyed(d.from) && isDestroyed(d.to):
		return *d.from, nil
	case d.from == nil, isDestroyed(d.from), replaced(d.from, d.to):
		if present == nil {
			present = d.to
		}
		return present.with(wire.Offline), nil
	}
	return *d.from, nil
}
