package machine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/internal/fleet"
	"muster/wire"
)

// This file decides on catch-ups. A catch-up is a rollout of the good version to the hives that have
// missed it: they joined during its rollout, were not selected, have a superseded version, or were restored.

const (
	// catchUpPause is the time after a catch-up that has missed hives, so that a hive which cannot be changed does not
	// cause a stream of them.
	catchUpPause = time.Minute
	// maxBehind limits [App.Behind].
	maxBehind = 1000
)

func (a *App) isConverging() bool { return a.Converging || a.Reverting || a.Behind != nil }

func (a *App) endConverging() {
	a.Converging, a.Reverting, a.Behind = false, false, nil
	a.CatchUpAt, a.CatchUpFailure, a.CatchUpFailures = time.Time{}, "", nil
	a.WithdrawnAt = time.Time{}
}

// mustCatchUp reports whether the hive has missed the good version, as opposed to having been set to
// another one by hand.
func (p *pass) mustCatchUp(h *Hive) bool {
	return p.good.isBehind(h) && (p.Converging || p.isRestored(h) || p.Reverting && h.Version > p.Good.Number || p.isListed(h))
}

func (p *pass) isListed(h *Hive) bool {
	_, listed := slices.BinarySearch(p.Behind, h.Name)
	return listed
}

// narrowCatchUp forgets the hives that have caught up. It keeps unselected hives, which catch up if they
// are selected again.
func (p *pass) narrowCatchUp() {
	var behind []string
	for i := range p.Hives {
		if h := &p.Hives[i]; p.mustCatchUp(h) || h.Unreadable && (p.Converging || p.Reverting || p.isListed(h)) {
			behind = append(behind, h.Name)
		}
	}
	if behind == nil {
		p.endConverging()
	} else if len(behind) <= maxBehind {
		p.Converging, p.Reverting, p.Behind = false, false, behind
	}
}

// catchUpTargets returns the hives that a catch-up would change now. While the good version is failing
// on any hive, those are only the hives that do not serve. While it serves nowhere, an automatic
// rollback leaves one instance alone.
func (p *pass) catchUpTargets() (hives []*Hive) {
	goodUnverified := p.silentAfterCatchUp() != nil || slices.ContainsFunc(p.selected, func(h *Hive) bool {
		return p.runsGood(h) && (h.isFailing() || h.Sync == fleet.InSync && h.InSyncFor < p.pace.HealthyFor)
	})
	spare := p.Candidate != nil && !p.Candidate.Withdrawn && !slices.ContainsFunc(p.selected, p.servesGood)
	for _, h := range p.selected {
		switch {
		case h.State != wire.Up || !p.mustCatchUp(h) || h.Sync == fleet.Silent || p.good.missing(h) != nil:
		case h.serves() && (goodUnverified || spare && h.Version > p.Good.Number):
			spare = false
		default:
			hives = append(hives, h)
		}
	}
	return hives
}

// isRestored reports whether the hive runs something that a restore has made the app forget.
func (p *pass) isRestored(h *Hive) bool { return h.Version == 0 || p.good.isHeldOn(h) }

// runsGood reports whether the hive is declared to run the good version, and does not hold that back.
func (p *pass) runsGood(h *Hive) bool {
	return h.State == wire.Up && p.good.isOn(h) && !h.Edited && !h.Held
}

func (p *pass) servesGood(h *Hive) bool { return p.runsGood(h) && h.Sync == fleet.InSync }

// silentAfterCatchUp returns a hive on which a catch-up has failed and that is silent, or nil. The good
// version may have brought its host down.
func (p *pass) silentAfterCatchUp() *Hive {
	for _, h := range p.selected {
		if h.Sync == fleet.Silent && slices.ContainsFunc(p.CatchUpFailures, func(f wire.RolloutHive) bool { return f.Hive == h.Name }) {
			return h
		}
	}
	return nil
}

// describeFailedCatchUp returns why the hives that must catch up do not, or "".
func (p *pass) describeFailedCatchUp() string {
	switch h := p.silentAfterCatchUp(); {
	case !slices.ContainsFunc(p.selected, p.mustCatchUp):
	case p.CatchUpFailure != "":
		return fmt.Sprintf("version %d failed on hives that had missed it: %s; apply a fix, or the same file to retry", p.Good.Number, p.CatchUpFailure)
	case h != nil && !p.isCatchingUp():
		return fmt.Sprintf("%s is silent since version %d failed on it, so no further hive gets that version; apply a fix, or remove the hive", h.Name, p.Good.Number)
	}
	return ""
}

func (p *pass) isCatchUpDue() bool {
	return p.CatchUpFailure == "" && !p.Now.Before(p.CatchUpAt) && p.catchUpTargets() != nil
}

// isCatchingUp reports whether a catch-up is under way or about to start.
func (p *pass) isCatchingUp() bool {
	return p.Rollout != nil && p.Rollout.CatchUp || p.Rollout == nil && p.isCatchUpDue()
}

func (p *pass) followCatchUp(status wire.RolloutStatus) {
	if !hasEnded(status.State) && status.State != wire.RolloutHalted {
		return
	}
	if p.CatchUpAt, p.Last, p.Rollout = p.Now.UTC(), p.Rollout.Name, nil; status.State != wire.RolloutDone || status.LeftAlone > 0 || status.Silent > 0 {
		p.CatchUpAt = p.CatchUpAt.Add(catchUpPause)
	}
	switch {
	case status.State == wire.RolloutHalted, status.State == wire.RolloutReturned && status.Message != "":
		p.CatchUpFailure, p.CatchUpFailures = cmp.Or(status.Message, "its rollout has halted"), failuresOf(status)
	case status.State != wire.RolloutDone: // an operator has cancelled it or rolled it back
		if p.endConverging(); slices.ContainsFunc(p.selected, p.mustCatchUp) { // restored hives would get another at once
			p.CatchUpFailure = "its rollout was ended by hand"
		}
	}
	p.Prune = p.Prune && status.State == wire.RolloutDone
	p.record(p.Now, "", "catch-up to version %d ended; rollout %s: %s", p.Good.Number, p.Last, strings.Replace(string(status.State), "returned", "rolled back", 1))
}

// retryCatchUp lets a catch-up start again after a failure.
func (a *App) retryCatchUp(c Caller) {
	if a.CatchUpFailure != "" {
		a.CatchUpAt, a.CatchUpFailure = c.Now.UTC(), ""
		a.record(c.Now, c.By, "catch-up to version %d retried", a.Good.number())
	}
}

// detectManualRollback ends all catching up if an operator rolls back the rollout that has made the newest version
// good.
func (p *pass) detectManualRollback() {
	isGoodRollout := p.Rollout == nil && p.Good.number() == p.Versions && p.CatchUpAt.IsZero()
	if state := p.Observation.Rollouts[p.Last].State; isGoodRollout && (state == wire.RolloutReturning || state == wire.RolloutReturned) {
		p.endConverging()
	}
}
