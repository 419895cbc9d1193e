package machine

import (
	"cmp"
	"fmt"
	"slices"

	"muster/internal/agentconfig"
	"muster/wire"
)

// rollBack advances a rollback as far as it can go now. It returns a description of what the rollback
// then waits for, or "" if it has ended or halted. waited is as for [Pass.rollForward].
func (p *Pass) rollBack(waited Millis) (waitingFor string) {
	g := p.classify()
	if p.isRolledBack(g) {
		p.endRollback()
		return ""
	}
	p.selectHives(g, g.waiting)
	ahead, cause := slices.Concat(g.ahead[:]...), ""
	switch {
	case len(g.writing)+len(g.awaited) > 0:
		return p.describeWait(g)
	case len(g.failed) > 0:
		cause = fmt.Sprintf("%s did not recover within %s", p.listNames(g.failed), p.Plan.Deadline) + p.describeFirst(g.failed)
	case len(g.spared) > 0 && (waited >= p.Plan.Deadline || len(g.unproven) == 0 && !p.Hives[g.spared[0]].Unwell):
		cause = "the previous version serves nowhere, so no further instance is stopped for it"
	case len(g.spared) > 0:
		p.Lonely = waited
		return "the previous version to serve somewhere, before it replaces the instance on " + p.listNames(g.spared)
	case g.proven || p.Doubt > 0 || len(ahead) > len(g.ahead[rankSilent]):
		return "current reports and declarations of " + p.listNames(slices.Concat(ahead, g.unproven))
	case waited < p.Plan.Deadline:
		p.Lonely = waited
		return "a hive to be healthy with the previous version"
	default:
		cause = fmt.Sprintf("no hive was healthy with the previous version within %s", p.Plan.Deadline) + p.describeFirst(slices.Concat(g.unproven, ahead))
	}
	if p.State, p.RollbackFailure = wire.RolloutHalted, "the rollback failed: "+cause; len(ahead) > 0 {
		p.RollbackFailure = fmt.Sprintf("the rollback halted, and left the change on %s: %s", p.listNames(ahead), cause)
	}
	return ""
}

// includeTouched updates the health of the changed hives that were skipped because of another writer. A
// rollback does not skip them, and one that begins in this pass would otherwise act on their old health.
func (p *Pass) includeTouched(previousPass Millis) {
	for i := range p.Hives {
		if h := &p.Hives[i]; h.Phase == Changed && h.Left == Touched {
			p.updateHealth(i, previousPass)
		}
	}
}

// describeFirst returns the problem of the first of the given hives, as a suffix for a message.
func (p *Pass) describeFirst(hives []int) string {
	if problem := p.observation(hives[0]).problem(); problem != "" {
		return " (on " + p.Hives[hives[0]].Name + ", " + problem + ")"
	}
	return ""
}

// isRolledBack reports whether the rollback has nothing left to write, and has evidence that it has
// worked. A hive that another rollout has broken, and that this one has not written, is not its concern.
func (p *Pass) isRolledBack(g *hiveGroups) bool {
	return g.waiting == 0 && (g.proven || len(g.unproven) == 0) &&
		!slices.ContainsFunc(p.Hives, func(h Hive) bool {
			return h.writePending() || (h.Phase == Changed || h.Phase == RolledBack) && h.usesBudget()
		})
}

// endRollbackIfRecovered ends a rollback that had written every hive before it halted, once they are
// healthy after all.
func (p *Pass) endRollbackIfRecovered() {
	if p.isRolledBack(p.classify()) {
		p.endRollback()
	}
}

// endRollback moves the rollout to the state "returned", and names the hives that are not as they were.
func (p *Pass) endRollback() {
	var skipped, stuck, silent []int
	for i := range p.Hives {
		switch h := &p.Hives[i]; {
		case h.Partial, h.Phase == Stuck && h.Left == Touched: // another writer changed some or all of its agents
			skipped = append(skipped, i)
		case h.Phase == Stuck:
			stuck = append(stuck, i)
		case h.Phase == Changed:
			silent = append(silent, i)
		}
	}
	p.State, p.RollbackFailure = wire.RolloutReturned, ""
	note := func(format string, hives []int) {
		if len(hives) > 0 {
			p.Message = joinMessages(p.Message, fmt.Sprintf(format, p.listNames(hives)))
		}
	}
	note("skipped agents on %s because they were changed after the rollout", skipped)
	note("%s could not be rolled back", stuck)
	note("skipped silent hives: %s", silent)
}

// Revertible returns the agents to roll back on a hive: those that the plan does not destroy and
// that no later rollout has taken over.
func (p *Plan) Revertible(h *Hive) []string {
	var agents []string
	for i, name := range p.agentNames() {
		if p.Agents[name].State != wire.Destroyed && !h.Superseded.has(i) {
			agents = append(agents, name)
		}
	}
	return agents
}

// Revert builds the request that rolls back the named agents in one hive's declaration. It includes
// only agents whose current value is still the one that the rollout wrote.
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
