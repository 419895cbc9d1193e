package rollout

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"muster/functions/rollout/machine"
	"muster/runtime/index"
	"muster/runtime/store"
	"muster/wire"
)

// catalog caches a few facts about every rollout. It reads only the records that have changed, so ended
// rollouts cost no reads.
type catalog struct {
	index    *index.Index
	listings sync.Map // rollout name to listing
}

// listing is a rollout in the catalog.
type listing struct {
	wire.RolloutLine
	id      string
	agents  []string
	looked  machine.Millis
	stopped bool   // halted or ended
	version uint64 // increases whenever a block changes
}

// sameHives reports whether two listings stand for the same state of the same hives.
func (l listing) sameHives(o listing) bool {
	return l.id == o.id && l.version == o.version && l.State == o.State
}

func newCatalog(rollouts store.Log) *catalog {
	c := &catalog{}
	c.index = index.New(rollouts, func(stored wire.Revision) {
		if stored.Absent() || !wire.ValidName(stored.Key) {
			c.listings.Delete(stored.Key)
			return
		}
		c.listings.Store(stored.Key, listingOf(stored))
	})
	return c
}

func listingOf(stored wire.Revision) listing {
	var r *machine.Record
	if store.Try(func() (err error) { r, err = machine.Codec.Decode(stored.Value); return err }) != nil {
		return listing{RolloutLine: wire.RolloutLine{Rollout: stored.Key, Error: wire.CorruptRecord}}
	}
	l := listing{
		RolloutLine: wire.RolloutLine{Rollout: stored.Key, State: r.State, Done: r.Tally.Done, Hives: r.Hives},
		id:          r.ID, agents: slices.Collect(maps.Keys(r.Plan.Agents)), looked: r.Looked, stopped: !r.Active(),
	}
	for _, version := range r.Blocks {
		l.version += version
	}
	return l
}

// find returns the matching rollouts in order of name, as of a moment after the call began.
func (c *catalog) find(ctx context.Context, match func(listing) bool) ([]listing, error) {
	if err := c.index.Sync(ctx); err != nil {
		return nil, err
	}
	var found []listing
	for _, value := range c.listings.Range {
		if l := value.(listing); match(l) {
			found = append(found, l)
		}
	}
	slices.SortFunc(found, func(a, b listing) int { return strings.Compare(a.Rollout, b.Rollout) })
	return found, nil
}

// related returns the stopped rollouts that may supersede r: they share an agent with it, and had not
// ended when it started.
func (c *catalog) related(ctx context.Context, name string, r *machine.Record) ([]listing, error) {
	return c.find(ctx, func(l listing) bool {
		return l.Rollout != name && l.stopped && l.looked >= r.Started &&
			slices.ContainsFunc(l.agents, func(agent string) bool { return r.Plan.Agents[agent] != nil })
	})
}
