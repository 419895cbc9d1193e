package rollout

import (
	"context"
	"maps"
	"slices"
	"strings"

	"muster/functions/rollout/machine"
	"muster/runtime/index"
	"muster/runtime/store"
	"muster/wire"
)

// forecast applies a plan to the declaration of each selected hive, without writing. It fills in what
// the driver needs to know about each hive, and refuses a plan that is probably a mistake.
func (f *function) forecast(ctx context.Context, plan *machine.Plan, hives []machine.Hive, dryRun bool) (*wire.RolloutPreview, error) {
	v := f.view.Load()
	v.used.Store(true)
	if err := v.reported.Sync(ctx); err != nil {
		return nil, err
	}
	now, checks, preview := f.Now(), newPlanChecks(plan), newPreview(f.Rollouts.MaxValue()/2)
	declarations, err := f.readDeclarations(ctx, plan, hives)
	if err != nil {
		return nil, err
	}
	for i, stored := range declarations {
		h := &hives[i]
		h.At = max(h.At, stored.Revision)
		forecast := plan.Forecast(h, stored.Value, v.reported.get(h.Name), now)
		if checks.add(h.Name, forecast); dryRun {
			preview.add(h.Name, forecast)
		}
	}
	if err := checks.err(len(hives)); err != nil || !dryRun {
		return nil, err
	}
	return &preview.RolloutPreview, nil
}

// scanFrom is the number of hives from which scanning the bucket is faster than a read for each.
const scanFrom = 2000

// readDeclarations returns the declaration of each hive, reduced to the plan's agents.
func (f *function) readDeclarations(ctx context.Context, plan *machine.Plan, hives []machine.Hive) ([]store.Revision, error) {
	all := make([]store.Revision, len(hives))
	keep := func(i int, stored store.Revision) {
		all[i] = store.Revision{Revision: stored.Revision}
		if agents, err := machine.DecodeAgents(stored.Value); err == nil {
			maps.DeleteFunc(agents, func(name string, _ wire.Agent) bool { return plan.Agents[name] == nil })
			all[i].Value = machine.Encode(wire.Declaration{Agents: agents})
		}
	}
	if len(hives) < scanFrom {
		return all, each(len(hives), readers, func(i int) error {
			stored, err := store.Read(ctx, f.Wanted, hives[i].Name)
			keep(i, stored)
			return err
		})
	}
	hives = slices.Clone(hives) // the scan goes on if ctx ends
	return all, index.New(f.Wanted, func(stored wire.Revision) {
		if i := indexOf(hives, stored.Key); i >= 0 {
			keep(i, stored)
		}
	}).Sync(ctx)
}

// planChecks finds mistakes in a plan that show only across its hives.
type planChecks struct {
	plan       *machine.Plan
	undeclared int
	first      map[string]replacedAddress // by agent
	collision  error
}

type replacedAddress struct{ hive, address string }

func newPlanChecks(plan *machine.Plan) *planChecks {
	return &planChecks{plan: plan, first: map[string]replacedAddress{}}
}

func (c *planChecks) add(hive string, f machine.Forecast) {
	if f.Skip == machine.Undeclared {
		c.undeclared++
	}
	for agent := range c.plan.Agents {
		address, ok := c.plan.Readdresses(agent, f)
		first, seen := c.first[agent]
		switch {
		case !ok || c.collision != nil:
		case !seen:
			c.first[agent] = replacedAddress{hive, address}
		case address != first.address || address[0] == ':': // ":8080" differs from hive to hive
			c.collision = wire.Invalid("agents."+agent,
				`agent %s has different addresses on hives %s and %s, and this would give both the same service.address; `+
					`use "address":":PORT" for each hive's own address, or a patch that leaves it out`, agent, first.hive, hive)
		}
	}
}

// stateless returns the agents that the plan can change only where they are declared.
func (c *planChecks) stateless() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.plan.Agents)), func(name string) bool { return c.plan.Agents[name].State != "" })
}

func (c *planChecks) err(hives int) error {
	if c.undeclared == hives {
		return wire.Invalid("agents", "no selected hive declares %s; check the spelling, or give a state to add an agent", strings.Join(c.stateless(), " and "))
	}
	return c.collision
}
