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

// This file does the I/O for successive rollouts that change the same agent on the same hives. Two
// rules connect such rollouts:
//
//   - A rollout inherits the hives that earlier rollouts left unhealthy. They count against its
//     failure budget, so a series of bad rollouts cannot break more and more hives.
//   - A later rollout supersedes an earlier one on the hives that it has reached. The earlier
//     rollout no longer changes or rolls back those agents there.

// readUnhealthy returns the stored list of hives on which rollouts left an agent unhealthy, and the
// list's revision. The list has its own key, so it survives the removal of those rollouts.
func (f *function) readUnhealthy(ctx context.Context, agent string) (hives []string, revision uint64, err error) {
	stored, err := store.Read(ctx, f.Rollouts, wire.RolloutUnhealthyKey(agent))
	if err != nil || stored.Absent() {
		return nil, stored.Revision, err
	}
	if err := json.Unmarshal(stored.Value, &hives); err != nil {
		e := store.Corrupt(wire.BucketRollouts, stored, err)
		e.Message += "; to reset the list of unhealthy hives, run: nats kv del " + wire.BucketRollouts + " " + wire.RolloutUnhealthyKey(agent)
		return nil, 0, e
	}
	return hives, stored.Revision, nil
}

// inherit marks the hives on which earlier rollouts left one of the plan's agents unhealthy. It
// must run after [function.claim], which rejects a rollout that overlaps an active one. All
// overlapping rollouts have then stopped, and so have added their unhealthy hives to the lists.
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

// unhealthyListWrites returns the writes that update the lists of unhealthy hives with the outcome
// of rollout r. Whenever the caller saves a rollout that has halted or ended, it includes these
// writes in the same atomic batch.
func (f *function) unhealthyListWrites(ctx context.Context, r *machine.Record, hives []machine.Hive) (writes []store.Entry, err error) {
	for _, agent := range slices.Sorted(maps.Keys(r.Plan.Agents)) {
		listed, revision, err := f.readUnhealthy(ctx, agent)
		// Skip a corrupt list, so that the rollout can still be saved as stopped. The next request
		// to start a rollout of this agent fails with the CorruptRecord error.
		if codeOf(err) == wire.CorruptRecord {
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

// markSuperseded recomputes [machine.Hive.Superseded] for the hives of r from related, the stopped
// rollouts that share an agent with r. It returns the names of the first few that supersede r on
// some hive. Corrupt rollouts are ignored.
func (f *function) markSuperseded(ctx context.Context, r *machine.Record, hives []machine.Hive, related []catalogEntry) (supersededBy []string, err error) {
	const maxNames = 3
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
		case r.MarkSuperseded(hives, stored.Doc, theirs) && len(supersededBy) < maxNames:
			supersededBy = append(supersededBy, other.Rollout)
		}
	}
	return supersededBy, nil
}

// supersededResult caches the result of markSuperseded for a halted rollout.
type supersededResult struct {
	// The inputs. The result is valid while they are unchanged.
	id      string   // unique id of the halted rollout
	blocks  []uint64 // versions of the rollout's blocks
	related []catalogEntry

	// The result.
	marked map[int]machine.Hive // superseded hives, by index
	by     []string             // names of the superseding rollouts
}

// endIfSuperseded ends a halted rollout once later rollouts have taken over its hives. It runs in
// every pass of a halted rollout, but reads the other rollouts' hives only when this rollout or a
// related one has changed.
func (f *function) endIfSuperseded(ctx context.Context, cache *driverCache, name string, pass *machine.Pass) error {
	related, err := f.catalog.related(ctx, name, &pass.Record)
	if err != nil || len(related) == 0 {
		return err
	}
	cached, _ := cache.superseded.Load(name)
	c, _ := cached.(supersededResult)
	if c.id != pass.ID || !slices.Equal(c.blocks, pass.Blocks) || !slices.EqualFunc(c.related, related, catalogEntry.sameProgress) {
		c = supersededResult{id: pass.ID, blocks: pass.Blocks, related: related, marked: map[int]machine.Hive{}}
		hives := slices.Clone(pass.Hives)
		if c.by, err = f.markSuperseded(ctx, &pass.Record, hives, related); err != nil {
			return err
		}
		for i, h := range hives {
			if h.IsSuperseded() {
				c.marked[i] = h
			}
		}
		cache.superseded.Store(name, c)
	}
	pass.Supersede(c.marked, c.by) // ends the rollout if later ones have taken over every hive that still has its change
	return nil
}
