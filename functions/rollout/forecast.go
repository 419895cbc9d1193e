package rollout

import (
	"context"
	"maps"
	"slices"
	"strings"

	"muster/functions/internal/references"
	"muster/functions/rollout/machine"
	"muster/internal/parallel"
	"muster/runtime/index"
	"muster/runtime/store"
	"muster/wire"
)

// prediction is the result of a forecast.
type prediction struct {
	preview  *wire.RolloutPreview // only for a dry run
	replaced []string             // see [machine.Record.Replaced]
}

// maxReplaced limits the size of a rollout's record. A rollout that replaces more files and secrets
// keeps all of them in use.
const maxReplaced = 200

// forecast predicts the effect of a rollout before it starts. plan lists the changes to agents, and
// forecast evaluates them against each selected hive's declaration. It writes to no bucket, but
// updates the elements of hives with the declaration's revision and with the results of
// [machine.Plan.Forecast]. It returns an error for the mistakes that planChecks detects.
func (f *function) forecast(ctx context.Context, plan *machine.Plan, hives []machine.Hive, dryRun bool) (p prediction, err error) {
	cache := f.cache.Load()
	cache.used.Store(true) // postpones the eviction of an idle cache
	if err := cache.reported.Sync(ctx); err != nil {
		return p, err
	}
	now, checks := f.Now(), planChecks{plan: plan, first: map[string]replacedAddress{}}
	// The preview's diffs are limited to half of the maximum message size, so that the reply fits.
	diffs := preview{wire.RolloutPreview{Changes: []wire.RolloutChange{}}, map[string]int{}, f.Rollouts.MaxValue() / 2}
	declarations, err := f.readDeclarations(ctx, plan, hives)
	if err != nil {
		return p, err
	}
	replaced, seen := map[string]bool{}, map[wire.Config]bool{}
	for i, stored := range declarations {
		h := &hives[i]
		// The rollout checks the revisions after h.At for changes by other writers.
		h.At = max(h.At, stored.Revision)
		forecast := plan.Forecast(h, stored.Value, cache.reported.get(h.Name), now)
		if checks.add(h.Name, forecast); dryRun {
			diffs.add(h.Name, forecast)
		}
		for _, change := range forecast.Changes {
			if change.From != nil && !seen[change.From.Config] {
				seen[change.From.Config] = true
				for _, key := range references.Keys(change.From.Config) {
					replaced[key] = true
				}
			}
		}
	}
	if p.replaced = slices.Sorted(maps.Keys(replaced)); len(replaced) > maxReplaced {
		p.replaced = []string{references.Everything}
	}
	if err = checks.err(len(hives)); err == nil && dryRun {
		p.preview = &diffs.RolloutPreview
	}
	return p, err
}

// scanThreshold is the number of hives from which one scan of the bucket is faster than one read
// per hive.
const scanThreshold = 2000

// readDeclarations returns the stored declaration of each hive, reduced to the plan's agents to
// save memory. The value is empty if the declaration is absent or cannot be decoded.
func (f *function) readDeclarations(ctx context.Context, plan *machine.Plan, hives []machine.Hive) ([]store.Revision, error) {
	all := make([]store.Revision, len(hives))
	keep := func(i int, stored store.Revision) {
		all[i] = store.Revision{Revision: stored.Revision}
		if agents, err := machine.DecodeAgents(stored.Value); err == nil {
			maps.DeleteFunc(agents, func(name string, _ wire.Agent) bool { return plan.Agents[name] == nil })
			all[i].Value = machine.Encode(wire.Declaration{Agents: agents})
		}
	}
	if len(hives) < scanThreshold {
		return all, parallel.ForEach(len(hives), parallel.MaxReads, func(i int) error {
			stored, err := store.Read(ctx, f.Wanted, hives[i].Name)
			keep(i, stored)
			return err
		})
	}
	hives = slices.Clone(hives) // if ctx ends, the callback can still run after the caller has reused hives
	// Sync scans the bucket, and passes the last revision of every key to the callback.
	return all, index.New(f.Wanted, func(stored wire.Revision) {
		if i := indexOf(hives, stored.Key); i >= 0 {
			keep(i, stored)
		}
	}).Sync(ctx)
}

// planChecks detects mistakes in a plan that are visible only across all of its hives.
type planChecks struct {
	plan       *machine.Plan
	undeclared int // number of hives that lack an agent which the plan cannot add, because it gives no state
	// by agent: the first hive for which Readdresses returned ok, and the address there
	first     map[string]replacedAddress
	collision error // set if the plan would give different hives the same address
}

// replacedAddress is the current service.address of an agent on a hive.
type replacedAddress struct{ hive, address string }

// add checks the forecast for one hive.
func (c *planChecks) add(hive string, f machine.Forecast) {
	if f.Skip == machine.Undeclared {
		c.undeclared++
	}
	for agent := range c.plan.Agents {
		// ok is true if the agent already has an address on this hive, and the plan sets one with a
		// fixed host part, which would be the same on all hives. address is the current one.
		address, ok := c.plan.Readdresses(agent, f)
		first, seen := c.first[agent]
		switch {
		case !ok || c.collision != nil:
		case !seen:
			c.first[agent] = replacedAddress{hive, address}
		// ":8080" stands for each hive's own IP address, so it differs between hives even if the
		// text is equal.
		case address != first.address || address[0] == ':':
			c.collision = wire.Invalid("agents."+agent,
				`agent %s has different addresses on hives %s and %s, and this would give both the same service.address; `+
					`use "address":":PORT" for each hive's own address, or a patch that leaves it out`, agent, first.hive, hive)
		}
	}
}

// err returns the mistake that was found, if any. hives is the number of calls to add.
func (c *planChecks) err(hives int) error {
	if c.undeclared == hives {
		stateless := slices.DeleteFunc(slices.Sorted(maps.Keys(c.plan.Agents)), func(name string) bool { return c.plan.Agents[name].State != "" })
		return wire.Invalid("agents", "no selected hive declares %s; check the spelling, or give a state to add an agent", strings.Join(stateless, " and "))
	}
	return c.collision
}
