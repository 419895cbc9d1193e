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
func (l *Pass) rollForward(waited Millis) (waitingFor string) {
	for i := range l.Hives {
		if h := &l.Hives[i]; h.queued() && l.Sights[i].Has && !l.declarationBehind(i) {
			h.Phase = AlreadyChanged
		}
	}
	g := l.classify()
	if len(g.failed) >= l.Plan.MaxOff || len(g.failed) > 0 && len(g.failed) == g.budgeted {
		return l.fail(l.describeFailed(g.failed))
	}
	// A step's target is the total number of hives to have changed by the end of that step.
	remainingInStep := func() int { return min(l.Plan.stepTarget(l.Step, len(l.Hives))-g.written, g.waiting) }
	for g.proven && len(g.writing)+len(g.awaited)+g.selected == 0 && remainingInStep() <= 0 {
		switch {
		case l.Step < len(l.Plan.Steps)-1:
			l.Step++
		case len(g.failed) > 0 && l.Plan.isOfApp(): // the version cannot become good
			return l.fail(l.describeFailed(g.failed))
		default:
			l.State = wire.RolloutDone
			return ""
		}
	}
	l.selectHives(g, remainingInStep())
	silent := g.ahead[rankSilent]
	switch {
	case len(g.writing)+len(g.awaited) > 0:
		return l.describeWait(g)
	case g.selected > 0 && waited >= l.Plan.Deadline:
		return l.fail("the failure budget is used up by hives that an earlier rollout left unhealthy")
	case g.selected > 0:
		l.Lonely = waited
		return "a free slot of the failure budget"
	case g.proven, remainingInStep() > 0 && g.waiting > len(silent)+len(g.ahead[rankIdle]):
		return "current reports and declarations of " + l.listNames(slices.Concat(g.ahead[:]...))
	case len(g.unproven)+len(silent) == 0:
		return l.fail("every hive was skipped")
	case waited >= l.Plan.Deadline && len(g.unproven) > 0:
		for _, i := range g.unproven {
			l.Hives[i].Failed = true
		}
		return l.fail(fmt.Sprintf("no hive became healthy with the change within %s: %s", l.Plan.Deadline, l.listNames(g.unproven)))
	case waited >= l.Plan.Deadline && l.Doubt == 0:
		return l.fail(fmt.Sprintf("no hive was healthy with the change for %s, and only silent hives are left: %s", l.Plan.Deadline, l.listNames(silent)))
	}
	if l.Lonely = waited; len(g.unproven) > 0 {
		return l.listNames(g.unproven) + " to be healthy"
	}
	return "a hive to be healthy with the change, before silent hives are changed"
}

// describeFailed returns the message of a rollout that the given hives have failed.
func (l *Pass) describeFailed(failed []int) string {
	var silent []string
	var inherited []int
	for _, i := range failed {
		if h := &l.Hives[i]; h.Inherited || h.Carried {
			inherited = append(inherited, i)
		}
		if l.Sights[i].Condition == Silent && len(silent) < maxWorst { // list no more hives than the status does
			silent = append(silent, l.Hives[i].Name)
		}
	}
	reason := fmt.Sprintf("%s failed: not healthy for %s", l.listNames(failed), l.Plan.Deadline)
	if inherited != nil {
		reason += "; an earlier rollout had left " + l.listNames(inherited) + " unhealthy"
	}
	if silent != nil && !l.Plan.isOfApp() { // they would block every later rollout too
		reason += "; to leave out silent hives, run muster rollout start under a new name with --exclude " + strings.Join(silent, ",")
	}
	return reason
}

// fail halts the rollout, and starts a rollback if the plan requests one on failure. It returns "", as
// the rollout waits for nothing more.
func (l *Pass) fail(reason string) (waitingFor string) {
	l.State, l.Message = wire.RolloutHalted, reason
	if l.Plan.OnFailure == wire.OnFailureReturn {
		l.RollBack()
		l.Automatic = true
	}
	return ""
}
