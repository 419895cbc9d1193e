package declare

import "muster/wire"

// When an agent is created in place of a destroyed agent of the same name, its "replaces" field
// records the last KV revision of the hive's declaration that held the old agent. The hive destroys
// any agent of that name from that revision or earlier before it starts the new one.
//
// A genuine value is always lower than the revision that stores it. Any other value is "foreign":
// it was copied from another bucket, whose revision numbers are unrelated. A hive ignores a value
// that is not below the declaration's revision. Later writes raise that revision, however, so a
// foreign value would eventually look genuine and the hive would destroy the agent. Every write
// therefore removes foreign values.

// withoutForeignReplaces returns a without its "replaces" field if the value is foreign. revision
// is the revision at which a is stored. An agent with an invalid state is never modified.
func (a agent) withoutForeignReplaces(revision uint64) agent {
	if a.replaces == 0 || a.replaces < revision || !a.state.Valid() {
		return a
	}
	cleaned := decodeAgent(a.name, withoutField(a.raw, wire.Replaces))
	cleaned.droppedReplaces = a.replaces
	return cleaned
}

// dropForeignReplaces applies [agent.withoutForeignReplaces] to every agent of d, a decoded
// declaration that is stored at revision.
func (d *document) dropForeignReplaces(revision uint64) {
	for i := range d.agents {
		if a := &d.agents[i]; a.replaces != 0 && a.replaces >= revision {
			cleaned := a.withoutForeignReplaces(revision)
			d.size += len(cleaned.raw) - len(a.raw)
			*a, d.agentsJSON, d.replyJSON = cleaned, nil, nil // invalidate the cached encodings
		}
	}
}

// sameReplaces reports whether next has the same "replaces" value as earlier, which is the same
// agent at an earlier revision. The value also counts as the same if it equals the foreign value
// that withoutForeignReplaces removed from earlier. Older Muster releases do not remove foreign
// values, so one can be carried into a revision in which it looks genuine, although no agent was
// created.
func sameReplaces(earlier, next *agent) bool {
	return next.replaces == earlier.replaces || next.replaces != 0 && next.replaces == earlier.droppedReplaces
}
