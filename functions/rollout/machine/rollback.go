package machine

import (
	"slices"

	"muster/internal/agentconfig"
	"muster/wire"
)

// rollBack picks the next hives to revert, and returns what the rollback then waits for.
func (l *Look) rollBack() (waitingFor string) {
	free := l.Plan.MaxOff
	for i := range l.Hives {
		if l.Hives[i].hasPlace() {
			free--
		}
	}
	var due, awaited, skipped, refused []int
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
		case h.due():
			due = append(due, i)
		case h.hasPlace():
			awaited = append(awaited, i)
		case h.Partial, h.Phase == Stuck && h.Left == Touched:
			skipped = append(skipped, i)
		case h.Phase == Stuck:
			refused = append(refused, i)
		}
	}
	if len(due)+len(awaited) > 0 { // otherwise no changed hive is left: the budget was free
		return l.awaits(awaited, due)
	}
	l.State = wire.RolloutReturned
	if len(skipped) > 0 {
		l.Message = joinMessages(l.Message, "skipped agents that were changed since on "+l.names(skipped))
	}
	if len(refused) > 0 {
		l.Message = joinMessages(l.Message, l.names(refused)+" could not be rolled back")
	}
	return ""
}

// Revertible returns the agents to roll back on a hive: those that are [Plan.Reversible] and that no
// later rollout has taken over.
func (p *Plan) Revertible(h *Hive) []string {
	var agents []string
	for i, name := range p.names() {
		if p.Agents[name].State != wire.Destroyed && !h.Superseded.has(i) {
			agents = append(agents, name)
		}
	}
	return agents
}

// Revert returns the request to declare that rolls back those of agents whose value is still the
// one that the rollout wrote. written is the rollout's revision in the hive's history, and now is the
// hive's declaration. skipped reports whether any agent has neither its new nor its old value.
func Revert(agents []string, written map[string]wire.AgentChange, now map[string]wire.Agent) (request map[string]*wire.Agent, skipped bool) {
	request = map[string]*wire.Agent{}
	for name, change := range written {
		if !slices.Contains(agents, name) || change.To == nil {
			continue
		}
		before := wire.Agent{State: wire.Offline, Config: change.To.Config} // a rollback destroys nothing
		if change.From != nil {
			before = *change.From
		}
		if before.Config == "" {
			before.Config = wire.NoConfig
		}
		switch {
		case sameValue(now[name], before):
		case sameValue(now[name], *change.To):
			request[name] = &before
		default:
			skipped = true
		}
	}
	return request, skipped
}

func sameValue(a, b wire.Agent) bool {
	return a.State == b.State && agentconfig.Equal(a.Config, b.Config)
}
