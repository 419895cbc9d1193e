package rollout

import (
	"context"
	"maps"
	"slices"
	"strings"

	"muster/functions/rollout/machine"
	"muster/runtime/store"
	"muster/wire"
)

// catalog is an in-memory list of all rollouts, with a few fields of each rollout's stored record. Sync
// rereads only the records that have changed in the KV bucket, so ended rollouts cost no further reads.
type catalog struct{ *bucketCache[catalogEntry] }

// catalogEntry describes one rollout.
type catalogEntry struct {
	wire.RolloutLine                // the rollout's name, state and counts, as the list op shows them
	id               string         // distinguishes rollouts that reuse a name
	agents           []string       // agents that the rollout changes
	lastPass         machine.Millis // when a reconcile pass last saved the record
	stopped          bool           // halted after a failure, or ended
	version          uint64         // increases whenever the stored progress of any of its hives changes
}

// sameProgress reports whether two entries describe the same rollout, in the same state and with
// the same per-hive progress.
func (l catalogEntry) sameProgress(o catalogEntry) bool {
	return l.id == o.id && l.version == o.version && l.State == o.State
}

func newCatalog(rollouts store.Log) *catalog {
	return &catalog{newBucketCache(rollouts, decodeCatalogEntry)}
}

// decodeCatalogEntry builds the entry for a stored record, except for the rollout's name.
func decodeCatalogEntry(value []byte) (catalogEntry, error) {
	r, err := machine.Codec.Decode(value)
	if err != nil {
		return catalogEntry{}, err
	}
	e := catalogEntry{
		RolloutLine: wire.RolloutLine{State: r.State, Done: r.Tally.Done, Hives: r.Hives},
		id:          r.ID, agents: slices.Collect(maps.Keys(r.Plan.Agents)), lastPass: r.Looked, stopped: !r.Active(),
	}
	for _, version := range r.Blocks {
		e.version += version
	}
	return e, nil
}

// find syncs the catalog and returns the matching rollouts in name order. The result reflects every
// write that completed before the call. The entry for a corrupt record has only a name and an error
// code.
func (c *catalog) find(ctx context.Context, match func(catalogEntry) bool) ([]catalogEntry, error) {
	if err := c.Sync(ctx); err != nil {
		return nil, err
	}
	var found []catalogEntry
	for name, value := range c.values.Range {
		stored := value.(*machine.Stored[catalogEntry])
		l := stored.Value
		if l.Rollout = name.(string); stored.Unreadable {
			l.Error = wire.CorruptRecord
		}
		if match(l) {
			found = append(found, l)
		}
	}
	slices.SortFunc(found, func(a, b catalogEntry) int { return strings.Compare(a.Rollout, b.Rollout) })
	return found, nil
}

// related returns the other rollouts that have stopped and may have overwritten the change of
// rollout r. name is the name of r. Each result changes an agent that r changes too, and has a
// lastPass no earlier than the start of r.
func (c *catalog) related(ctx context.Context, name string, r *machine.Record) ([]catalogEntry, error) {
	return c.find(ctx, func(l catalogEntry) bool {
		return l.Rollout != name && l.stopped && l.lastPass >= r.Started &&
			slices.ContainsFunc(l.agents, func(agent string) bool { return r.Plan.Agents[agent] != nil })
	})
}
