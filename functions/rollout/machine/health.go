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
func (l *Pass) observation(i int) Observation {
	h, s := &l.Hives[i], l.Sights[i]
	if s.Condition == InSync && (s.Follows < h.Made || h.Inherited && s.Follows < h.At) {
		s.Condition, s.For = OutOfSync, UnknownDuration
	}
	if s.Agent != "" && s.Follows < h.Made { // Agent names the first agent that is out of sync
		s.Error = ""
	}
	return s
}

// declarationBehind reports whether the observed declaration of hive i is missing, or is older than
// a revision that the rollout has already seen. Either the observation lags or the hive was
// removed. The hive is not evaluated until a later observation or a read of its history shows
// which.
func (l *Pass) declarationBehind(i int) bool {
	return l.Sights[i].Revision < max(l.Hives[i].At, l.Hives[i].Made)
}

// writeUnconfirmed reports whether the declaration of hive i already reflects its pending change or
// rollback, although the rollout has not received the reply to that write.
func (l *Pass) writeUnconfirmed(i int) bool {
	h, s := &l.Hives[i], &l.Sights[i]
	return h.writePending() && !l.declarationBehind(i) && s.Has == (h.Phase == Selected)
}

// updateHealth updates the health of hive i, and marks the hive if it has missed its deadline.
// previousPass is the time of the last saved pass.
func (l *Pass) updateHealth(i int, previousPass Millis) {
	h, s := &l.Hives[i], l.observation(i)
	l.updateSkipReason(i)
	if h.Left != "" && !h.Inherited || l.declarationBehind(i) || l.writeUnconfirmed(i) {
		return
	}
	h.setHealthy(l.evaluateHealth(h, s, previousPass), l.Driven)
	// After a restore, no list may remember the rollout that has stopped this instance.
	if !l.Tally.Seen && h.Phase == Waiting && s.interrupted && s.Condition == OutOfSync {
		h.Inherited, h.Slot = true, true
	}
	// An operator takes a hive out of the budget by declaring its agent offline.
	h.Inherited, h.Carried = h.Inherited && h.Unwell && !s.Idle, h.Carried && h.Unwell
	servesAgain := s.applied && s.Condition != Silent && s.Follows >= h.Made
	h.Slot = h.Slot && (h.writePending() || h.Unwell && (h.Counts || h.Inherited || h.Made != 0 && !servesAgain))
	switch {
	// A hive that was healthy with the change and has broken since must not block the rollback.
	case l.isReverting() && h.Phase == Changed:
		h.Counts = h.Counts && (h.Slot || h.Failed || h.Carried)
	case h.writePending():
	case !h.Unwell && !h.Counts:
		// A hive that is healthy after its turn becomes subject to the budget, with a full deadline.
		h.Spent, h.Counts = 0, h.Phase != Waiting && h.Phase != AlreadyChanged
	case !l.overdue(h, s):
	case l.State == wire.RolloutReturning:
		h.Lapsed = true
	case l.State == wire.RolloutRunning && !h.queued():
		h.Failed = true
	}
}

// updateSkipReason sets or clears [Hive.Left] of hive i from its declaration and its report.
func (l *Pass) updateSkipReason(i int) {
	h, s := &l.Hives[i], &l.Sights[i]
	// A rollback checks for other writers' changes itself, agent by agent, when it reaches the
	// hive. So a hive that awaits its rollback is not skipped as Touched, and takes its turn within
	// the failure budget like any other.
	rollingBack := l.isReverting() && (h.Phase == Changed || h.Phase == SelectedForRollback)
	if h.Left == Touched && rollingBack || h.Left == Unsupported && s.supports(h.Needs) {
		h.Left, h.Failed = "", h.Failed && rollingBack
	}
	h.Inherited = h.Inherited && (h.Left == "" || !l.declarationBehind(i)) // a removed hive cannot recover
	switch {
	case h.Left != "" || l.declarationBehind(i) || l.writeUnconfirmed(i):
	// Barred is the reason, if any, why the declaration cannot accept the change.
	case s.Barred != "" && h.Phase == Waiting, s.Barred == Unreadable && !h.writePending():
		h.Left = s.Barred
	case h.Phase == Waiting && !s.Has && !s.supports(h.Needs):
		h.Left = Unsupported
	case !s.Has && !rollingBack && (h.Phase == Changed || h.Phase == AlreadyChanged):
		h.Left = Touched
	}
}

// overdue reports whether a hive that is subject to the failure budget has missed its deadline. If
// the hive has stayed in sync for HealthyFor, the decision is postponed by up to confirmWithin,
// because the report that shows it healthy may still be on its way.
func (l *Pass) overdue(h *Hive, s Observation) bool {
	if !h.Unwell || !h.budgeted() || h.deadlineUsed(l.Driven) < l.Plan.Deadline {
		return false
	}
	awaitingReportFor := l.Now - h.Since - l.Plan.HealthyFor
	stayedInSync := s.Condition == InSync && h.Since != 0 && awaitingReportFor >= 0 && (s.For == UnknownDuration || s.For >= l.Plan.HealthyFor)
	return !stayedInSync || awaitingReportFor >= confirmWithin
}

// evaluateHealth reports whether a hive's last report shows that it has been in sync for
// HealthyFor. The time since that report does not count, because the hive may have died.
// evaluateHealth also maintains [Hive.Since], the time since which the rollout has observed the
// hive to be in sync.
func (l *Pass) evaluateHealth(h *Hive, s Observation, previousPass Millis) bool {
	if s.Condition != InSync {
		switch {
		case s.Condition == OutOfSync || s.WasOff: // out of sync now, or in its last report before it fell silent
			h.Since = 0
		// The hive was healthy until its reports stopped. Backdate Since, so that one good report
		// restores its health.
		case !h.Unwell && l.Tally.Seen:
			h.Since = l.Now - s.Age - l.Plan.HealthyFor
		}
		return false
	}
	unverified := s.Age + s.CheckAge // time since the agent that was checked least recently passed its health check
	longEnough := s.For == UnknownDuration || s.For-unverified >= l.Plan.HealthyFor
	switch {
	// Trust the reported duration if the rollout has not written to the hive, or if the hive was
	// already healthy.
	case s.For != UnknownDuration && (h.Made == 0 || !h.Unwell):
		return longEnough
	case !h.Unwell && l.Tally.Seen: // no reported duration: a healthy hive stays healthy
		return true
	case h.Since != 0: // keep timing from the first observation
	default:
		h.Since = max(l.Now-s.Age, previousPass)
	}
	h.Since = min(h.Since, l.Now) // the clock may have been set back
	return longEnough && l.Now-unverified-h.Since >= l.Plan.HealthyFor
}
