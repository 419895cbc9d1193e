package machine

import "muster/wire"

// This file decides whether a hive is healthy, has failed or must be skipped.

// confirmWithin is how long after HealthyFor a hive may take to confirm its health in a report. It
// covers the default intervals of one health check and one report.
const confirmWithin Millis = 20_000

// observation returns the observation of hive i, corrected for an outdated report. A report that
// refers to a revision before the rollout's write (for an Inherited hive, before Hive.At) is no
// evidence of health, so the hive counts as out of sync. An agent's error in a report from before
// the write is dropped, because the write did not cause it.
func (p *Pass) observation(i int) Observation {
	h, obs := &p.Hives[i], p.Sights[i]
	if obs.Condition == InSync && (obs.Follows < h.Made || h.Inherited && obs.Follows < h.At) {
		obs.Condition, obs.For = OutOfSync, UnknownDuration
	}
	if obs.Agent != "" && obs.Follows < h.Made {
		obs.Error = ""
	}
	return obs
}

// declarationBehind reports whether the observed declaration of hive i is missing, or is older than
// a revision that the rollout has already seen. Either the observation lags or the hive was
// removed. The hive is not evaluated until a later observation or a read of its history shows
// which.
func (p *Pass) declarationBehind(i int) bool {
	return p.Sights[i].Revision < max(p.Hives[i].At, p.Hives[i].Made)
}

// writeUnconfirmed reports whether the declaration of hive i already reflects its pending change or
// rollback, although the rollout has not received the reply to that write.
func (p *Pass) writeUnconfirmed(i int) bool {
	h, obs := &p.Hives[i], &p.Sights[i]
	return h.writePending() && !p.declarationBehind(i) && obs.Has == (h.Phase == Selected)
}

// awaitsRepair reports whether the declaration of hive i became unreadable after the rollout wrote it,
// and before the hive was healthy. The hive keeps running what was written, so it is not skipped: it
// keeps its slot, and fails at its deadline.
func (p *Pass) awaitsRepair(i int) bool {
	h := &p.Hives[i]
	return p.Sights[i].Barred == Unreadable && (h.Phase == Changed || h.Phase == RolledBack) && h.usesBudget()
}

// updateHealth updates the health of hive i, and marks the hive if it has missed its deadline.
// previousPass is the time of the last saved pass.
func (p *Pass) updateHealth(i int, previousPass Millis) {
	h, obs := &p.Hives[i], p.observation(i)
	p.updateSkipReason(i)
	if h.Left != "" && !h.Inherited || p.declarationBehind(i) || p.writeUnconfirmed(i) {
		return
	}
	h.setHealthy(p.evaluateHealth(h, obs, previousPass), p.Driven)
	// After a restore, no list may remember the rollout that has stopped this instance.
	if !p.Tally.Seen && h.Phase == Waiting && obs.interrupted && obs.Condition == OutOfSync {
		h.Inherited, h.Slot = true, true
	}
	// An operator takes a hive out of the budget by declaring its agent offline.
	h.Inherited, h.Carried = h.Inherited && h.Unwell && !obs.Idle, h.Carried && h.Unwell
	servesAgain := obs.applied && obs.Condition != Silent && obs.Follows >= h.Made
	h.Slot = h.Slot && (h.writePending() || h.Unwell && (h.Counts || h.Inherited || h.Made != 0 && !servesAgain))
	switch {
	// A hive that was healthy with the change and has broken since must not block the rollback.
	case p.isReverting() && h.Phase == Changed && !p.awaitsRepair(i):
		h.Counts = h.Counts && (h.Slot || h.Failed || h.Carried)
	case h.writePending():
	case !h.Unwell && !h.Counts:
		// A hive that is healthy after its turn becomes subject to the budget, with a full deadline.
		h.Spent, h.Counts = 0, h.Phase != Waiting && h.Phase != AlreadyChanged
	case !p.overdue(h, obs):
	case p.State == wire.RolloutReturning:
		h.Lapsed = true
	case p.State == wire.RolloutRunning && !h.queued():
		h.Failed = true
	}
}

// updateSkipReason sets or clears [Hive.Left] of hive i from its declaration and its report.
func (p *Pass) updateSkipReason(i int) {
	h, obs := &p.Hives[i], &p.Sights[i]
	// A rollback checks for other writers' changes itself, agent by agent, when it reaches the
	// hive. So a hive that awaits its rollback is not skipped as Touched, and takes its turn within
	// the failure budget like any other. So does one whose unreadable declaration was repaired: a
	// skipped hive gets no slot, so its rollback would wait for as long as it serves.
	rollingBack := p.isReverting() && (h.Phase == Changed || h.Phase == SelectedForRollback)
	repaired := h.Left == Unreadable && obs.Barred != Unreadable
	if (h.Left == Touched || repaired) && rollingBack || h.Left == Unsupported && obs.supports(h.Needs) {
		h.Left, h.Failed = "", h.Failed && rollingBack
	}
	h.Inherited = h.Inherited && (h.Left == "" || !p.declarationBehind(i)) // a removed hive cannot recover
	switch {
	case h.Left != "" || p.declarationBehind(i) || p.writeUnconfirmed(i) || p.awaitsRepair(i):
	case obs.Barred != "" && h.Phase == Waiting, obs.Barred == Unreadable && !h.writePending():
		h.Left = obs.Barred
	case h.Phase == Waiting && !obs.Has && !obs.supports(h.Needs):
		h.Left = Unsupported
	case !obs.Has && !rollingBack && (h.Phase == Changed || h.Phase == AlreadyChanged):
		h.Left = Touched
	}
}

// overdue reports whether a hive that is subject to the failure budget has missed its deadline. If
// the hive has stayed in sync for HealthyFor, the decision is postponed by up to confirmWithin,
// because the report that shows it healthy may still be on its way.
func (p *Pass) overdue(h *Hive, obs Observation) bool {
	if !h.Unwell || !h.budgeted() || h.deadlineUsed(p.Driven) < p.Plan.Deadline {
		return false
	}
	awaitingReportFor := p.Now - h.Since - p.Plan.HealthyFor
	stayedInSync := obs.Condition == InSync && h.Since != 0 && awaitingReportFor >= 0 && (obs.For == UnknownDuration || obs.For >= p.Plan.HealthyFor)
	return !stayedInSync || awaitingReportFor >= confirmWithin
}

// evaluateHealth reports whether a hive's last report shows that it has been in sync for
// HealthyFor. The time since that report does not count, because the hive may have died.
// evaluateHealth also maintains [Hive.Since], the time since which the rollout has observed the
// hive to be in sync.
func (p *Pass) evaluateHealth(h *Hive, obs Observation, previousPass Millis) bool {
	if obs.Condition != InSync {
		switch {
		case obs.Condition == OutOfSync || obs.WasOff: // out of sync now, or in its last report before it fell silent
			h.Since = 0
		// The hive was healthy until its reports stopped. Backdate Since, so that one good report
		// restores its health.
		case !h.Unwell && p.Tally.Seen:
			h.Since = p.Now - obs.Age - p.Plan.HealthyFor
		}
		return false
	}
	unverified := obs.Age + obs.CheckAge // time since the agent that was checked least recently passed its health check
	longEnough := obs.For == UnknownDuration || obs.For-unverified >= p.Plan.HealthyFor
	switch {
	// Trust the reported duration if the rollout has not written to the hive, or if the hive was
	// already healthy.
	case obs.For != UnknownDuration && (h.Made == 0 || !h.Unwell):
		return longEnough
	case !h.Unwell && p.Tally.Seen: // no reported duration: a healthy hive stays healthy
		return true
	case h.Since != 0: // keep timing from the first observation
	default:
		h.Since = max(p.Now-obs.Age, previousPass)
	}
	h.Since = min(h.Since, p.Now) // the clock may have been set back
	return longEnough && p.Now-unverified-h.Since >= p.Plan.HealthyFor
}
