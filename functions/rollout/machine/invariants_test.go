package machine

import (
	"slices"

	"muster/wire"
)

func (w *world) holds(invariant string, ok bool) {
	if !ok && w.broken == "" {
		w.broken = invariant
	}
}

// checkOrder is asked before declare is.
func (w *world) checkOrder(o Order) {
	stored := w.hives[o.Hive]
	w.holds("a hive is changed only while the rollout runs, and after its place is stored",
		o.Verb != Forth || w.State == wire.RolloutRunning && stored.Phase == Placed)
	w.holds("only the rollout's own revision is undone, while it returns, and after the place is stored",
		o.Verb != Undo || w.State == wire.RolloutReturning && stored.Phase == Recalled && stored.Made == w.hosts[o.Hive].forth)
}

// checkChange is asked right before a declaration changes, forth or back.
func (w *world) checkChange(i int) {
	taken := 0
	for j, h := range w.hosts {
		lapsed := h.back != 0 && w.hives[j].used(w.Driven+w.now-w.Looked) >= w.Plan.Deadline
		if h.counts && !h.healthy && h.hand == 0 && !lapsed || h.inherited && h.forth == 0 && w.hives[j].Inherited && w.State == wire.RolloutRunning {
			taken++
		}
	}
	h := w.hosts[i]
	w.holds("while max_off places are taken no healthy hive is changed", taken < w.Plan.MaxOff || !h.healthy || h.condition == Silent)
}

// checkLook is asked before a look is stored.
func (w *world) checkLook(l *Look) {
	changed, proven, failed := 0, false, 0
	for i, h := range l.Hives {
		if h.Left == "" && h.Phase != Waiting {
			changed++
		}
		if h.Left == "" && h.Failed {
			failed++
		}
		proven = proven || w.hosts[i].has() && w.hosts[i].healthy
	}
	inheritedWaits := slices.ContainsFunc(l.Hives, func(h Hive) bool { return h.Inherited && h.queued() })
	passedOver := false // a healthy hive with an earlier name still waits
	for i, h := range l.Hives {
		was, is := w.hives[i], w.hosts[i]
		placed := h.Phase == Placed && was.Phase == Waiting
		settled := h.Left != "" || !is.counts || is.healthy || h.Failed
		w.holds("healthy hives go first, in order of name", !placed || !passedOver || was.Inherited)
		w.holds("inherited hives go before all others", !placed || was.Inherited || !inheritedWaits)
		// A hive that does not report how long it has been in sync can hide a restart after a change by hand.
		hidden := w.untold && is.hand != 0
		w.holds("a hive is inherited until it is healthy",
			!was.Inherited || h.Inherited || placed || !is.inherited || hidden || l.State != wire.RolloutRunning)
		w.holds("a hive is counted as done only while it is healthy", !h.proves() || is.healthy || is.hand != 0)
		w.holds("a silent hive gets the change only when another is healthy with it", !placed || is.condition != Silent || proven || was.Inherited)
		w.holds("a hive is left alone only if somebody has changed it", h.Left == "" || is.hand != 0)
		w.holds("no hive fails before its deadline is used up", was.Failed || !h.Failed || l.Driven >= l.Plan.Deadline && (is.forth != 0 || was.Inherited))
		w.holds("a step ends when every changed hive is healthy, has failed or does not count",
			settled || l.Step == w.Step && l.State != wire.RolloutDone)
		w.holds("when it is done, every hive has the change or is left alone", l.State != wire.RolloutDone || is.has() || h.Left != "")
		w.holds("when it has returned, no hive has the change or can still get it",
			l.State != wire.RolloutReturned || !is.has() && !(is.late && is.open()))
		w.holds("when it has returned, every hive is healthy or does not count",
			l.State != wire.RolloutReturned || !is.counts || !h.Unwell || h.Lapsed || h.Left != "")
		passedOver = passedOver || h.Phase == Waiting && h.Left == "" && !h.Unwell
	}
	t := l.Tally
	w.holds("no more hives are changed than the step allows", changed <= l.Plan.reach(l.Step, len(l.Hives)) || w.State == wire.RolloutReturning)
	w.holds("a step ends only when some hive is healthy with the change",
		proven || l.Step == w.Step && l.State != wire.RolloutDone)
	w.holds("it does not go on with max_off failed hives", failed < l.Plan.MaxOff || l.State != wire.RolloutRunning && l.State != wire.RolloutDone)
	w.holds("deadlines run only while it runs or returns", w.Moving() || l.Driven == w.Driven)
	w.holds("no hive is counted twice", t.Done+t.Off+t.Failed+t.Silent+t.LeftAlone <= len(l.Hives))
	w.holds("it says what it waits for, and why it has halted", l.Moving() == (t.WaitingFor != "") && (l.State != wire.RolloutHalted || l.Message != ""))
}
