package machine

import (
	"slices"

	"muster/wire"
)

// assert records the first invariant that is violated.
func (w *world) assert(invariant string, ok bool) {
	if !ok && w.violated == "" {
		w.violated = invariant
	}
}

// checkRequest checks the invariants that must hold before a request is sent to the declare function.
func (w *world) checkRequest(o Request) {
	stored := w.hives[o.Hive]
	w.assert("a hive is changed only while the rollout runs, and after its selection is saved",
		o.Verb != Write || w.State == wire.RolloutRunning && stored.Phase == Selected)
	w.assert("only the rollout's own revision is rolled back, during a rollback, and after the selection is saved",
		o.Verb != Undo || w.State == wire.RolloutReturning && stored.Phase == SelectedForRollback && stored.Made == w.hosts[o.Hive].changeRev)
}

// checkChange checks the failure budget just before a change or a rollback is written to hive i.
func (w *world) checkChange(i int) {
	stopped, unhealthy, othersUp := 0, 0, 0
	for j, h := range w.hosts {
		if j == i {
			continue
		}
		if h.stopped && (h.manualRev == 0 || w.hives[j].Inherited) {
			stopped++
		}
		if h.budgeted && !h.healthy && h.manualRev == 0 && (w.State == wire.RolloutRunning || h.rollbackRev != 0) ||
			h.inherited && h.changeRev == 0 && w.hives[j].Inherited && !h.serves() {
			unhealthy++
		}
		if h.condition != Silent && h.downFor == 0 {
			othersUp++
		}
	}
	h := w.hosts[i]
	w.assert("no more serving instances are stopped than the failure budget allows", stopped < w.Plan.MaxOff || !h.serves())
	w.assert("no healthy hive is changed while unhealthy ones fill the failure budget", unhealthy < w.Plan.MaxOff || !h.healthy)
	w.assert("an automatic rollback does not stop the last instance", !w.Automatic || othersUp > 0 || h.condition != InSync)
}

// checkProgress checks that a pass leaves no hive waiting for no reason.
func (w *world) checkProgress(p *Pass) {
	written := 0
	for _, h := range p.Hives {
		if h.Left == "" && h.Phase != Waiting {
			written++
		}
	}
	reverting := p.State == wire.RolloutReturning || p.RollbackFailure != "" && w.Moving()
	stepHasRoom := p.State == wire.RolloutRunning && written < p.Plan.stepTarget(p.Step, len(p.Hives))
	anyBusy := slices.ContainsFunc(p.Hives, func(h Hive) bool { return h.writePending() || h.usesBudget() })
	for i, h := range p.Hives {
		actual := w.hosts[i]
		dead := actual.condition == OutOfSync && actual.downFor >= restartWindow
		w.assert("a dead instance is rolled back at once", !reverting || h.Phase != Changed || !dead)
		w.assert("a dead instance is changed as soon as its step has begun",
			!stepHasRoom || !h.queued() || !dead || p.Plan.stepTarget(p.Step, len(p.Hives)) < len(p.Hives))
		w.assert("a rollout with room in its step waits only for hives that it has changed", !stepHasRoom || !h.queued() || actual.condition == Silent || anyBusy)
	}
}

// checkRolledBack checks the evidence for the state "returned".
func (w *world) checkRolledBack() {
	reverted, serves := false, false
	for _, h := range w.hosts {
		reverted = reverted || h.rollbackRev != 0 && h.manualRev == 0
		serves = serves || h.healthy && !h.hasChange()
		w.assert("after a rollback, no hive has the change or can still get it", !h.hasChange() && !(h.delayed && h.acceptsChange()))
		w.assert("after a rollback, every instance that it has stopped serves again", !h.stopped || h.rollbackRev == 0 || h.manualRev != 0)
	}
	w.assert("after a rollback, the previous version is healthy somewhere", serves || !reverted)
}

// checkPass checks the invariants that must hold before the result of a reconcile pass is saved.
func (w *world) checkPass(p *Pass) {
	if w.checkProgress(p); p.State == wire.RolloutReturned {
		w.checkRolledBack()
	}
	changed, proven, failed := 0, false, 0
	for i, h := range p.Hives {
		// A hive that was changed by hand has given up its place in the step, although a rollback includes it.
		includedAgain := p.isReverting() && w.hosts[i].manualRev != 0
		if h.Left == "" && h.Phase != Waiting && !includedAgain {
			changed++
		}
		if h.Left == "" && h.Failed {
			failed++
		}
		proven = proven || w.hosts[i].hasChange() && w.hosts[i].healthy
	}
	inheritedWaits := slices.ContainsFunc(p.Hives, func(h Hive) bool { return h.Inherited && h.queued() })
	passedOver := false // a healthy hive with an earlier name still waits
	for i, h := range p.Hives {
		before, actual := w.hives[i], w.hosts[i]
		selected := h.Phase == Selected && before.Phase == Waiting
		settled := h.Left != "" || !actual.budgeted || actual.healthy || h.Failed
		w.assert("healthy hives get slots first, in order of name", !selected || !passedOver || before.Inherited || !h.Slot)
		w.assert("inherited hives get slots before all others", !selected || before.Inherited || !inheritedWaits || !h.Slot)
		// A hive that does not report how long it has been in sync can hide a restart after a change by hand.
		hidden := w.noSince && actual.manualRev != 0
		w.assert("a hive is inherited until it is healthy",
			!before.Inherited || h.Inherited || selected || !actual.inherited || hidden || p.State != wire.RolloutRunning)
		w.assert("a hive is counted as done only while it is healthy", !h.healthyWithChange() || actual.healthy || actual.manualRev != 0)
		w.assert("a silent hive gets the change only when another hive is healthy with it", !selected || actual.condition != Silent || proven || before.Inherited)
		w.assert("a hive is skipped only if another writer has changed it", h.Left == "" || actual.manualRev != 0)
		w.assert("no hive fails before its deadline is used up", before.Failed || !h.Failed || p.Driven >= p.Plan.Deadline && (actual.changeRev != 0 || before.Inherited))
		w.assert("a step ends only when every changed hive is healthy, has failed or is exempt from the budget",
			settled || p.Step == w.Step && p.State != wire.RolloutDone)
		w.assert("when the rollout is done, every hive has the change or is skipped", p.State != wire.RolloutDone || actual.hasChange() || h.Left != "")
		passedOver = passedOver || h.Phase == Waiting && h.Left == "" && !h.Unwell
	}
	t := p.Tally
	w.assert("no more hives are changed than the step allows", changed <= p.Plan.stepTarget(p.Step, len(p.Hives)) || w.isReverting())
	w.assert("a step ends only when some hive is healthy with the change",
		proven || p.Step == w.Step && p.State != wire.RolloutDone)
	w.assert("the rollout does not continue once failed hives fill the budget", failed < p.Plan.MaxOff || p.State != wire.RolloutRunning && p.State != wire.RolloutDone)
	w.assert("deadlines run only while the rollout is running or rolling back", w.Moving() || p.Driven == w.Driven)
	w.assert("no hive is counted twice", t.Done+t.Off+t.Failed+t.Silent+t.LeftAlone <= len(p.Hives))
	w.assert("the status shows what the rollout waits for, and why it has halted", p.Moving() == (t.WaitingFor != "") && (p.State != wire.RolloutHalted || p.fullMessage() != ""))
}
