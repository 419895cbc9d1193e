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

// checkOrder checks the invariants that must hold before an order is sent to the declare function.
func (w *world) checkOrder(o Order) {
	stored := w.hives[o.Hive]
	w.assert("a hive is changed only while the rollout runs, and after its selection is saved",
		o.Verb != Forth || w.State == wire.RolloutRunning && stored.Phase == Placed)
	w.assert("only the rollout's own revision is rolled back, during a rollback, and after the selection is saved",
		o.Verb != Undo || w.State == wire.RolloutReturning && stored.Phase == Recalled && stored.Made == w.hosts[o.Hive].changeRev)
}

// checkChange checks the failure budget just before a change or a rollback is written to hive i.
func (w *world) checkChange(i int) {
	budgetUsed := 0
	for j, h := range w.hosts {
		lapsed := h.rollbackRev != 0 && w.hives[j].deadlineUsed(w.Driven+w.now-w.Looked) >= w.Plan.Deadline
		if h.budgeted && !h.healthy && h.manualRev == 0 && !lapsed || h.inherited && h.changeRev == 0 && w.hives[j].Inherited && w.State == wire.RolloutRunning {
			budgetUsed++
		}
	}
	h := w.hosts[i]
	w.assert("no healthy hive is changed while the failure budget is full", budgetUsed < w.Plan.MaxOff || !h.healthy || h.condition == Silent)
}

// checkPass checks the invariants that must hold before the result of a reconcile pass is saved.
func (w *world) checkPass(l *Look) {
	changed, proven, failed := 0, false, 0
	for i, h := range l.Hives {
		if h.Left == "" && h.Phase != Waiting {
			changed++
		}
		if h.Left == "" && h.Failed {
			failed++
		}
		proven = proven || w.hosts[i].hasChange() && w.hosts[i].healthy
	}
	inheritedWaits := slices.ContainsFunc(l.Hives, func(h Hive) bool { return h.Inherited && h.queued() })
	passedOver := false // a healthy hive with an earlier name still waits
	for i, h := range l.Hives {
		before, actual := w.hives[i], w.hosts[i]
		placed := h.Phase == Placed && before.Phase == Waiting
		settled := h.Left != "" || !actual.budgeted || actual.healthy || h.Failed
		w.assert("healthy hives go first, in order of name", !placed || !passedOver || before.Inherited)
		w.assert("inherited hives go before all others", !placed || before.Inherited || !inheritedWaits)
		// A hive that does not report how long it has been in sync can hide a restart after a change by hand.
		hidden := w.noSince && actual.manualRev != 0
		w.assert("a hive is inherited until it is healthy",
			!before.Inherited || h.Inherited || placed || !actual.inherited || hidden || l.State != wire.RolloutRunning)
		w.assert("a hive is counted as done only while it is healthy", !h.healthyWithChange() || actual.healthy || actual.manualRev != 0)
		w.assert("a silent hive gets the change only when another hive is healthy with it", !placed || actual.condition != Silent || proven || before.Inherited)
		w.assert("a hive is skipped only if another writer has changed it", h.Left == "" || actual.manualRev != 0)
		w.assert("no hive fails before its deadline is used up", before.Failed || !h.Failed || l.Driven >= l.Plan.Deadline && (actual.changeRev != 0 || before.Inherited))
		w.assert("a step ends only when every changed hive is healthy, has failed or is exempt from the budget",
			settled || l.Step == w.Step && l.State != wire.RolloutDone)
		w.assert("when the rollout is done, every hive has the change or is skipped", l.State != wire.RolloutDone || actual.hasChange() || h.Left != "")
		w.assert("after a rollback, no hive has the change or can still get it",
			l.State != wire.RolloutReturned || !actual.hasChange() && !(actual.delayed && actual.acceptsChange()))
		w.assert("after a rollback, every hive is healthy or exempt from the budget",
			l.State != wire.RolloutReturned || !actual.budgeted || !h.Unwell || h.Lapsed || h.Left != "")
		passedOver = passedOver || h.Phase == Waiting && h.Left == "" && !h.Unwell
	}
	t := l.Tally
	w.assert("no more hives are changed than the step allows", changed <= l.Plan.stepTarget(l.Step, len(l.Hives)) || w.State == wire.RolloutReturning)
	w.assert("a step ends only when some hive is healthy with the change",
		proven || l.Step == w.Step && l.State != wire.RolloutDone)
	w.assert("the rollout does not continue once failed hives fill the budget", failed < l.Plan.MaxOff || l.State != wire.RolloutRunning && l.State != wire.RolloutDone)
	w.assert("deadlines run only while the rollout is running or rolling back", w.Moving() || l.Driven == w.Driven)
	w.assert("no hive is counted twice", t.Done+t.Off+t.Failed+t.Silent+t.LeftAlone <= len(l.Hives))
	w.assert("the status shows what the rollout waits for, and why it has halted", l.Moving() == (t.WaitingFor != "") && (l.State != wire.RolloutHalted || l.Message != ""))
}
