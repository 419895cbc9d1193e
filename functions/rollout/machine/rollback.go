package machine

import (
	"cmp"
	"slices"

	"muster/internal/agentconfig"
	"muster/wire"
)

// rollBack is the part of a rollout's reconcile pass (a [Look]) that selects the next hives
// (managed hosts) to roll back. It moves them from phase Changed (has the rollout's change) to
// Recalled (the reverting write is pending). Hives that are unhealthy (Unwell) or skipped (Left
// holds the reason) are selected immediately. Healthy hives are selected only while the failure
// budget (MaxOff, the limit on unhealthy hives) has a free slot.
//
// rollBack returns a description of what the rollback then waits for. If there is nothing, it ends
// the rollout in state "returned" (rolled back) and returns "".
func (l *Look) rollBack() (waitingFor string) {
	free := l.Plan.MaxOff
	for i := range l.Hives {
		if l.Hives[i].usesBudget() {
			free--
		}
	}
	var pending, awaited, skipped, stuck []int
	for i := range l.Hives {
		h := &l.Hives[i]
		switch {
		case h.Phase != Changed:
		case h.Unwell || h.Left != "":
			h.Phase = Recalled
		case free > 0:
			h.Phase, free = Recalled, free-1
		}
		switch {
		case h.writePending():
			pending = append(pending, i)
		case h.usesBudget(): // the rollback waits for the hive to become healthy
			awaited = append(awaited, i)
		case h.Partial, h.Phase == Stuck && h.Left == Touched: // another writer changed some or all of its agents
			skipped = append(skipped, i)
		case h.Phase == Stuck: // the rollback was impossible for another reason
			stuck = append(stuck, i)
		}
	}
	// If both lists are empty, the whole budget was free and yet no hive was selected, so no hive is
	// left in phase Changed.
	if len(pending)+len(awaited) > 0 {
		return l.describeWait(awaited, pending)
	}
	l.State = wire.RolloutReturned
	if len(skipped) > 0 {
		l.Message = joinMessages(l.Message, "skipped agents on "+l.listNames(skipped)+" because they were changed after the rollout")
	}
	if len(stuck) > 0 {
		l.Message = joinMessages(l.Message, l.listNames(stuck)+" could not be rolled back")
	}
	return ""
}

// Revertible returns the agents (workloads) to roll back on a hive: those that the plan does not
// destroy and that no later rollout has taken over.
func (p *Plan) Revertible(h *Hive) []string {
	var agents []string
	for i, name := range p.agentNames() {
		if p.Agents[name].State != wire.Destroyed && !h.Superseded.has(i) {
			agents = append(agents, name)
		}
	}
	return agents
}

// Revert builds the request that rolls back the named agents in one hive's declaration (desired
// state). It includes only agents whose current value is still the one that the rollout wrote.
//
// written holds each agent's value before (From) and after (To) the rollout's write, from the
// declaration's history. current holds the agents as they are declared now. skipped reports whether
// any agent has neither its old nor its new value.
func Revert(agents []string, written map[string]wire.AgentChange, current map[string]wire.Agent) (request map[string]*wire.Agent, skipped bool) {
	request = map[string]*wire.Agent{}
	for name, change := range written {
		if !slices.Contains(agents, name) || change.To == nil {
			continue
		}
		// An agent that the rollout added is set offline, because a rollback never destroys.
		before := wire.Agent{State: wire.Offline, Config: change.To.Config}
		if change.From != nil {
			before = *change.From
		}
		// An empty config in a request means "keep the current one", so clear it explicitly.
		before.Config = cmp.Or(before.Config, wire.NoConfig)
		switch {
		case sameValue(current[name], before): // already has its old value
		case sameValue(current[name], *change.To):
			request[name] = &before
		default:
			skipped = true
		}
	}
	return request, skipped
}

// sameValue reports whether two agents have the same state and equivalent JSON configs.
func sameValue(a, b wire.Agent) bool {
	return a.State == b.State && agentconfig.Equal(a.Config, b.Config)
}
