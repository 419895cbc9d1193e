package machine

import "muster/wire"

// sight is what is seen of a hive. A report from before its change says nothing good of that.
func (l *Look) sight(i int) Sight {
	s := l.Sights[i]
	if s.Condition == InSync && s.Follows < l.Hives[i].Made {
		s.Condition, s.For = Off, Untold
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

// observe brings a hive's health up to date. last is when the look before was.
func (l *Look) observe(i int, last Millis) {
	h, s := &l.Hives[i], l.sight(i)
	switch {
	case h.Left != "" || l.behind(i) || l.landed(i):
		return
	case s.Barred != "" && h.Phase == Waiting, s.Barred == Unreadable && !h.due():
		h.Left = s.Barred
		return
	case !s.Has && (h.Phase == Changed || h.Phase == Already):
		h.Left = Touched
		return
	}
	h.setHealthy(l.healthy(h, s, last), l.Driven)
	switch overdue := h.counted() && h.used(l.Driven) >= l.Plan.Deadline; {
	case !h.Unwell && !h.Counts: // its deadline begins here
		h.Spent, h.Counts = 0, h.Phase != Waiting && h.Phase != Already
	case h.Unwell && overdue && h.Phase == Changed && l.State == wire.RolloutRunning:
		h.Failed = true
	case h.Unwell && overdue && h.Phase == Back:
		h.Lapsed = true
	}
}

// healthy tells whether a hive is, and notes since when it is in sync.
func (l *Look) healthy(h *Hive, s Sight, last Millis) bool {
	unchanged := h.Made == 0
	if s.Condition != InSync {
		h.Since = 0
		return s.Condition == Silent && !s.WasOff && !h.Unwell && h.Phase != Waiting // one that is silent before its turn goes last
	}
	told := s.For >= l.Plan.HealthyFor // else it was off a moment ago, even if no look saw that
	switch {
	case s.For != Untold && (unchanged || !h.Unwell):
		return told
	case !h.Unwell && l.Tally.Seen:
		return true
	case h.Since != 0:
	case h.Phase == Changed && !h.Counts && l.State == wire.RolloutReturning:
		h.Since = last // nobody looks at a rollout that is done; a hive that has no place, and may be healthy by now, waits for one
	default:
		h.Since = max(l.Now-s.Age, last)
	}
	h.Since = min(h.Since, l.Now) // the clock may have been set back
	return l.Now-h.Since >= l.Plan.HealthyFor && (told || s.For == Untold)
}
