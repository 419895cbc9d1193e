package rollout

import (
	"context"
	"maps"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/functions/rollout/machine"
	"muster/runtime/store"
	"muster/wire"
)

// readUnhealthy reads the hives on which rollouts left an agent unhealthy. The list is separate from
// the rollouts, so it outlives their removal.
func (f *function) readUnhealthy(ctx context.Context, agent string) (hives []string, revision uint64, err error) {
	stored, err := store.Read(ctx, f.Rollouts, wire.RolloutUnhealthyKey(agent))
	if err != nil || stored.Absent() {
		return nil, stored.Revision, err
	}
	if err := json.Unmarshal(stored.Value, &hives); err != nil {
		e := wire.AsError(store.Corrupt(wire.BucketRollouts, stored, err))
		e.Message += "; to forget which hives are unhealthy, run: nats kv del " + wire.BucketRollouts + " " + wire.RolloutUnhealthyKey(agent)
		return nil, 0, e
	}
	return hives, stored.Revision, nil
}

// inherit marks the hives on which earlier rollouts left one of the plan's agents unhealthy. It must
// run after claim, which ensures that those rollouts have stopped.
func (f *function) inherit(ctx context.Context, plan *machine.Plan, hives []machine.Hive) error {
	for agent := range plan.Agents {
		unhealthy, _, err := f.readUnhealthy(ctx, agent)
		if err != nil {
			return err
		}
		machine.Inherit(hives, unhealthy)
	}
	return nil
}

// recordUnhealthy returns the writes that bring the lists of unhealthy hives up to date. They go with
// every write of a rollout that is not active.
func (f *function) recordUnhealthy(ctx context.Context, r *machine.Record, hives []machine.Hive) (writes []store.Entry, err error) {
	for _, agent := range slices.Sorted(maps.Keys(r.Plan.Agents)) {
		listed, revision, err := f.readUnhealthy(ctx, agent)
		if codeOf(err) == wire.CorruptRecord { // the rollout must still stop; the next start reports the key
			continue
		}
		if err != nil {
			return nil, err
		}
		switch next, key := r.LeftUnhealthy(listed, hives), wire.RolloutUnhealthyKey(agent); {
		case slices.Equal(next, listed):
		case len(next) == 0:
			writes = append(writes, deletion(key, revision))
		default:
			writes = append(writes, replacement(key, revision, machine.Encode(next)))
		}
	}
	return writes, nil
}

// markSuperseded sets [machine.Hive.Superseded] from the related rollouts, and returns the names of the
// first few that supersede r on some hive. Unreadable rollouts supersede nothing.
func (f *function) markSuperseded(ctx context.Context, r *machine.Record, hives []machine.Hive, related []listing) (by []string, err error) {
	const named = 3
	for i := range hives {
		clear(hives[i].Superseded[:])
	}
	for _, other := range related {
		var theirs []machine.Hive
		stored, err := f.records.View(ctx, other.Rollout)
		if err == nil {
			theirs, err = f.readHives(ctx, other.Rollout, stored.Doc)
		}
		switch {
		case codeOf(err) == wire.CorruptRecord:
		case err != nil:
			return nil, err
		case r.MarkSuperseded(hives, stored.Doc, theirs) && len(by) < named:
			by = append(by, other.Rollout)
		}
	}
	return by, nil
}

// comparison caches which hives of a halted rollout are superseded.
type comparison struct {
	id      string
	blocks  []uint64
	related []listing

	marked map[int]machine.Hive
	by     []string
}

// supersede ends a halted rollout once later ones have taken over its hives. It compares their hives
// only when one of the rollouts has changed.
func (f *function) supersede(ctx context.Context, v *view, name string, l *machine.Look) error {
	related, err := f.catalog.related(ctx, name, &l.Record)
	if err != nil || len(related) == 0 {
		return err
	}
	cached, _ := v.compared.Load(name)
	c, _ := cached.(comparison)
	if c.id != l.ID || !slices.Equal(c.blocks, l.Blocks) || !slices.EqualFunc(c.related, related, listing.sameHives) {
		c = comparison{id: l.ID, blocks: l.Blocks, related: related, marked: map[int]machine.Hive{}}
		hives := slices.Clone(l.Hives)
		if c.by, err = f.markSuperseded(ctx, &l.Record, hives, related); err != nil {
			return err
		}
		for i, h := range hives {
			if h.IsSuperseded() {
				c.marked[i] = h
			}
		}
		v.compared.Store(name, c)
	}
	l.Supersede(c.marked, c.by)
	return nil
}
