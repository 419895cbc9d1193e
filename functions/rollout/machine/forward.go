package machine

import (
	"fmt"
	"slices"
	"strings"

	"muster/wire"
)

// rollForward advances a running rollout as far as it can go now: it fails the rollout, completes
// steps, or selects the next hives to change. It returns a description of what the rollout then
// waits for, or "" if the rollout has stopped running. waited is how long the rollout has had nothing
// to do but wait for a first healthy hive.
func (p *Pass) rollForward(waited Millis) (waitingFor string) {
	for i := range p.Hives {
		if h := &p.Hives[i]; h.queued() && p.Sights[i].Has && !p.declarationBehind(i) {
			h.Phase = AlreadyChanged
		}
	}
	g := p.classify()
	if len(g.failed) >= p.Plan.MaxOff || len(g.failed) > 0 && len(g.failed) == g.budgeted {
		return p.fail(p.describeFailed(g.failed))
	}
	// A step's target is the total number of hives to have changed by the end of that step.
	remainingInStep := func() int { return min(p.Plan.stepTarget(p.Step, len(p.Hives))-g.written, g.waiting) }
	for g.proven && len(g.writing)+len(g.awaited)+g.selected == 0 && remainingInStep() <= 0 {
		switch {
		case p.Step < len(p.Plan.Steps)-1:
			p.Step++
		case len(g.failed) > 0 && p.Plan.isOfApp(): // the version cannot become good
			return p.fail(p.describeFailed(g.failed))
		default:
			p.State = wire.RolloutDone
			return ""
		}
	}
	p.selectHives(g, remainingInStep())
	silent := g.ahead[rankSilent]
	switch {
	case len(g.writing)+len(g.awaited) > 0:
		return p.describeWait(g)
	case g.selected > 0 && waited >= p.Plan.Deadline:
		return p.fail("the failure budget is used up by hives that an earlier rollout left unhealthy")
	case g.selected > 0:
		p.Lonely = waited
		return "a free slot of the failure budget"
	case g.proven, remainingInStep() > 0 && g.waiting > len(silent)+len(g.ahead[rankIdle]):
		return "current reports and declarations of " + p.listNames(slices.Concat(g.ahead[:]...))
	case len(g.unproven)+len(silent) == 0:
		return p.fail("every hive was skipped")
	case waited >= p.Plan.Deadline && len(g.unproven) > 0:
		for _, i := range g.unproven {
			p.Hives[i].Failed = true
		}
		return p.fail(fmt.Sprintf("no hive became healthy with the change within %s: %s", p.Plan.Deadline, p.listNames(g.unproven)))
	case waited >= p.Plan.Deadline && p.Doubt == 0:
		return p.fail(fmt.Sprintf("no hive was healthy with the change for %s, and only silent hives are left: %s", p.Plan.Deadline, p.listNames(silent)))
	}
	if p.Lonely = waited; len(g.unproven) > 0 {
		return p.listNames(g.unproven) + " to be healthy"
	}
	return "a hive to be healthy with the change, before silent hives are changed"
}

// describeFailed returns the message of a rollout that the given hives have failed.
func (p *Pass) describeFailed(failed []int) string {
	var silent []string
	var inherited []int
	for _, i := range failed {
		if h := &p.Hives[i]; h.Inherited || h.Carried {
			inherited = append(inherited, i)
		}
		if p.Sights[i].Condition == Silent && len(silent) < maxWorst { // list no more hives than the status does
			silent = append(silent, p.Hives[i].Name)
		}
	}
	reason := fmt.Sprintf("%s failed: not healthy for %s", p.listNames(failed), p.Plan.Deadline)
	if inherited != nil {
		reason += "; an earlier rollout had left " + p.listNames(inherited) + " unhealthy"
	}
	if silent != nil && !p.Plan.isOfApp() { // they would block every later rollout too
		reason += "; to leave out silent hives, run muster rollout start under a new name with --exclude " + strings.Join(silent, ",")
	}
	return reason
}

// fail halts the rollout, and starts a rollback if the plan requests one on failure. It returns "", as
// the rollout waits for nothing more.
func (p *Pass) fail(reason string) (waitingFor string) {
	p.State, p.Message = wire.RolloutHalted, reason
	if p.Plan.OnFailure == wire.OnFailureReturn {
		p.RollBack()
		p.Automatic = true
	}
	return ""
}
