package machine

import "muster/wire"

// confirmWithin is how long after healthy_for a hive may take to confirm its health. It covers the
// default intervals of one health check and one report.
const confirmWithin Millis = 20_000

// sight returns the observation of a hive. A report from before the hive's last change is no evidence
// of health, and its errors are not about that change.
func (l *Look) sight(i int) Sight {
	h, s := &l.Hives[i], l.Sights[i]
	if s.Condition == InSync && (s.Follows < h.Made || h.Inherited && s.Follows < h.At) {
		s.Condition, s.For = Off, Untold
	}
	if s.Agent != "" && s.Follows < h.Made {
		s.Error = ""
	}
	return s
}

// behind tells whether a declaration is gone, or older than it is known to have been. Its history will tell why.
func (l *Look) behind(i int) bool {
	return l.Sights[i].Revision < max(l.Hives[i].At, l.Hives[i].Made)
}

// landed tells whether what is due for a hive seems to have happened, and only the answer is missing.
func (l *Look) landed(i int) bool {
	h, s := &l.Hives[i], &l.Sights[i]
	return h.due() && !l.behind(i) && s.Has == (h.Phase == Placed)
}

// observe brings a hive's health up to date. last is when the previous observation was saved.
func (l *Look) observe(i int, last Millis) {
	h, s := &l.Hives[i], l.sight(i)
	l.updateLeft(i)
	if h.Left != "" && !h.Inherited || l.behind(i) || l.landed(i) {
		return
	}
	h.setHealthy(l.healthy(h, s, last), l.Driven)
	h.Inherited, h.Carried = h.Inherited && h.Unwell, h.Carried && h.Unwell
	switch {
	case !h.Unwell && !h.Counts: // its deadline begins here
		h.Spent, h.Counts = 0, h.Phase != Waiting && h.Phase != Already
	case !l.overdue(h, s):
	case h.Phase == Back:
		h.Lapsed = true
	case l.State == wire.RolloutRunning && !h.queued() && !h.due():
		h.Failed = true
	}
}

// updateLeft decides from a hive's declaration and report whether the rollout leaves it alone.
func (l *Look) updateLeft(i int) {
	h, s := &l.Hives[i], &l.Sights[i]
	// A rollback compares each agent's value when it reaches the hive. Until then a hive that others
	// have changed waits for the failure budget like any other.
	reverting := l.State == wire.RolloutReturning && (h.Phase == Changed || h.Phase == Recalled)
	if h.Left == Touched && reverting || h.Left == Unsupported && s.supports(h.Needs) {
		h.Left, h.Failed = "", h.Failed && reverting
	}
	h.Inherited = h.Inherited && (h.Left == "" || !l.behind(i)) // a removed hive cannot recover
	switch {
	case h.Left != "" || l.behind(i) || l.landed(i):
	case s.Barred != "" && h.Phase == Waiting, s.Barred == Unreadable && !h.due():
		h.Left = s.Barred
	case h.Phase == Waiting && !s.Has && !s.supports(h.Needs):
		h.Left = Unsupported
	case !s.Has && !reverting && (h.Phase == Changed || h.Phase == Already):
		h.Left = Touched
	}
}

// overdue reports whether a hive that uses the failure budget has missed its deadline. The decision
// is postponed while the report that would show it healthy may still be on its way.
func (l *Look) overdue(h *Hive, s Sight) bool {
	if !h.Unwell || !h.counted() || h.used(l.Driven) < l.Plan.Deadline {
		return false
	}
	unconfirmed := l.Now - h.Since - l.Plan.HealthyFor
	stayed := s.Condition == InSync && h.Since != 0 && unconfirmed >= 0 && (s.For == Untold || s.For >= l.Plan.HealthyFor)
	return !stayed || unconfirmed >= confirmWithin
}

// healthy reports whether a hive's last report shows that it has been in sync for healthy_for. The
// time since that report does not count, because the hive may have died. healthy also maintains
// [Hive.Since].
func (l *Look) healthy(h *Hive, s Sight, last Millis) bool {
	if s.Condition != InSync {
		switch {
		case s.Condition == Off || s.WasOff:
			h.Since = 0
		case !h.Unwell && l.Tally.Seen: // its next report may restore its health at once
			h.Since = l.Now - s.Age - l.Plan.HealthyFor
		}
		return false
	}
	unverified := s.Age + s.CheckAge
	longEnough := s.For == Untold || s.For-unverified >= l.Plan.HealthyFor
	switch {
	case s.For != Untold && (h.Made == 0 || !h.Unwell):
		return longEnough
	case !h.Unwell && l.Tally.Seen:
		return true
	case h.Since != 0:
	case h.Phase == Changed && !h.Counts && l.State == wire.RolloutReturning:
		h.Since = last // an ended rollout observes nothing, and the hive may have become healthy meanwhile
	default:
		h.Since = max(l.Now-s.Age, last)
	}
	h.Since = min(h.Since, l.Now) // the clock may have been set back
	return longEnough && l.Now-unverified-h.Since >= l.Plan.HealthyFor
}
