package declare

import (
	"cmp"
	"maps"
	"slices"

	"muster/wire"
)

// This file computes the changes that undo makes to a declaration. The functions are pure; undo.go reads
// the revisions and writes the result. The "target" is the revision named in the undo request.

// agentHistory summarizes the changes to one agent after the target revision. The exported fields
// appear in the details of the Overtaken error that planUndo returns.
type agentHistory struct {
	Revision uint64 `json:"revision"` // revision of the latest change
	By       string `json:"by"`       // user who made the latest change

	removed   bool   // the latest change was the removal of the whole hive
	destroyed bool   // at least one of the changes destroyed the agent
	lastSeen  *agent // value before the latest change that modified or removed the agent; may be nil
}

// agentHistories holds, by name, the agents that changed after the target revision.
type agentHistories map[string]agentHistory

// record adds the diffs of one revision. Revisions must be recorded in ascending order. isRemoval
// is true if the revision removed the whole hive.
func (histories agentHistories) record(diffs []agentDiff, revision uint64, user string, isRemoval bool) {
	for _, d := range diffs {
		history := histories[d.name]
		if d.from != nil {
			history.lastSeen = d.from
		}
		if d.to != nil && !isDestroyed(history.lastSeen) && (isDestroyed(d.to) || wasRecreated(history.lastSeen, d.to)) {
			history.destroyed = true
		}
		history.Revision, history.By, history.removed = revision, user, isRemoval
		histories[d.name] = history
	}
}

func isDestroyed(a *agent) bool { return a != nil && a.state == wire.Destroyed }

// wasRecreated reports whether an agent was destroyed and created again between two revisions.
// Comparing states is not enough, because a single revision can contain both the destroy and the
// create. wasRecreated instead looks for a rise of the replaces field. A create sets that field to
// the last revision that held the old agent, which makes the hive destroy the old agent first.
//
// sameReplaces rules out one false rise. If an operator copies a record from another KV bucket, its
// replaces value is meaningless here, and decoding resets it to 0 in from. An older Muster release
// that writes the next revision keeps the value, so it can reappear in to.
func wasRecreated(from, to *agent) bool {
	return from != nil && to != nil && to.replaces > from.replaces && !sameReplaces(from, to)
}

// planUndo returns the changes to current that revert diffs, the changes made by the target
// revision. isRemoval is true if the target revision removed the whole hive. planUndo fails with
// Overtaken if one of the agents was changed again later, unless that agent already has the value
// that undo would give it.
func planUndo(diffs []agentDiff, isRemoval bool, current *document, later agentHistories) ([]change, error) {
	var changes []change
	var firstConflict string
	conflicts := agentHistories{}
	for _, d := range diffs {
		present := current.agent(d.name)
		want, err := revertedAgent(d, present, isRemoval)
		if err != nil {
			return nil, err
		}
		history, changedLater := later[d.name]
		switch {
		case !changedLater:
			changes = append(changes, change{agent: d.name, state: want.state, restoreTo: &want})
		// The agent is already reverted. The comparison ignores the replaces field.
		case present != nil && equalJSON(present.replyJSON, want.replyJSON):
		case len(conflicts) < maxListedAgents:
			conflicts[d.name] = history
			firstConflict = cmp.Or(firstConflict, d.name)
		}
	}
	if len(conflicts) > 0 {
		return nil, wire.Errorf(wire.Overtaken, "agent %s was changed again in revision %d, so nothing was undone; undo only the other agents, or use declare set for this agent",
			firstConflict, conflicts[firstConflict].Revision).With("agents", conflicts)
	}
	return changes, nil
}

// planRewind returns the changes that turn current back into target, the declaration as of the
// target revision, by reverting all later changes. Agents that were destroyed after the target
// revision are not reverted, and are returned in skipped.
func planRewind(target, current *document, later agentHistories) (changes []change, skipped []string, err error) {
	for _, name := range slices.Sorted(maps.Keys(later)) {
		if later[name].destroyed {
			skipped = append(skipped, name)
		}
	}
	for _, d := range diffAgents(target, current) {
		history := later[d.name]
		if history.destroyed {
			continue
		}
		// The agent was destroyed at the target revision, then recreated, and then dropped from the
		// declaration. The recreated agent may still exist on the hive, and restoring "destroyed"
		// would destroy it. Treat its last value as current, so that revertedAgent makes it
		// offline.
		if d.to == nil && isDestroyed(d.from) && !isDestroyed(history.lastSeen) {
			d.to = history.lastSeen
		}
		want, err := revertedAgent(d, d.to, history.removed)
		if err != nil {
			return nil, nil, err
		}
		// Removing the hive and declaring it again drops an agent's replaces field, so want.replaces
		// can be higher than the agent's latest value. The hive would take that rise as an instruction
		// to destroy the current agent, so restore the agent without the field.
		if wasRecreated(cmp.Or(d.to, history.lastSeen), &want) {
			want = decodeAgent(d.name, want.replyJSON) // replyJSON is the value without replaces
		}
		changes = append(changes, change{agent: d.name, state: want.state, restoreTo: &want})
	}
	return changes, skipped, nil
}

// revertedAgent returns the value that an agent gets when d is undone. present is the agent's
// current value, or nil. isRemoval is true if d is part of the removal of the whole hive.
//
// The result is normally d.from, with two exceptions. Undo never destroys an agent, because that is
// irreversible, so an agent that d created or recreated becomes offline instead. And undo never
// starts an agent that was removed with its hive, because the workload may have moved elsewhere, so
// that agent becomes offline too.
func revertedAgent(d agentDiff, present *agent, isRemoval bool) (agent, error) {
	switch {
	case d.from != nil && !d.from.state.Valid():
		return agent{}, wire.Errorf(wire.CorruptRecord, "cannot restore agent %s: its earlier stored state is invalid", d.name).With("agent", d.name)
	case d.to == nil && isRemoval && !isDestroyed(d.from):
		return d.from.withState(wire.Offline), nil
	case d.to == nil, isDestroyed(d.from) && isDestroyed(d.to):
		return *d.from, nil
	case d.from == nil, isDestroyed(d.from), wasRecreated(d.from, d.to):
		if present == nil {
			present = d.to
		}
		return present.withState(wire.Offline), nil
	}
	return *d.from, nil
}
