package declare

import "muster/wire"

// withoutForeignReplaces drops a [wire.Replaces] that is not below the revision of the agent's own
// record. Such a number was copied from another bucket. Hives ignore it at first, but would destroy
// the agent once the record's revision has passed it.
func (a agent) withoutForeignReplaces(revision uint64) agent {
	if a.replaces == 0 || a.replaces < revision || !a.state.Valid() {
		return a
	}
	local := decodeAgent(a.name, withoutMember(a.raw, wire.Replaces))
	local.foreign = a.replaces
	return local
}

// dropForeignReplaces applies [agent.withoutForeignReplaces] to a document stored at revision.
func (d *document) dropForeignReplaces(revision uint64) {
	for i := range d.agents {
		if a := &d.agents[i]; a.replaces != 0 && a.replaces >= revision {
			local := a.withoutForeignReplaces(revision)
			d.size += len(local.raw) - len(a.raw)
			*a, d.json, d.shown = local, nil, nil
		}
	}
}

// sameReplaces reports whether next has the [wire.Replaces] of an earlier revision of the agent.
// An older replica carries a foreign number forward, which is no change either.
func sameReplaces(earlier, next *agent) bool {
	return next.replaces == earlier.replaces || next.replaces != 0 && next.replaces == earlier.foreign
}
