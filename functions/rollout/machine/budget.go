package machine

import (
	"cmp"
	"slices"

	"muster/wire"
)

// This file decides which hives a rollout or its rollback may write now.

const (
	// An instance that has been down for less than restartWindow counts as serving, because it may only
	// be restarting. The window exceeds the hive's longest delay between two restarts.
	restartWindow Millis = 45_000
	// An automatic rollback may replace the last instance once it has been down for briefOutage. Otherwise
	// a version that keeps crashing on an app's only hive would never be rolled back.
	briefOutage Millis = 5_000
)

// rank requests the hives that have yet to be written.
type rank int

const (
	rankHolding   rank = iota // it uses the budget already, so changing it breaks no further hive
	rankSelected              // selected, without a slot
	rankHealthy               // it is the best test of the change
	rankUnhealthy             // it may fail for a reason of its own
	rankIdle                  // its agent is not up, so its health does not test the change
	rankSilent
	ranks
)

// hiveGroups classifies the hives for the direction in which the rollout moves. The slices hold indexes
// into [Pass.Hives].
type hiveGroups struct {
	ahead    [ranks][]int // yet to be written, in order
	waiting  int          // how many of them are not selected yet
	selected int          // how many of them are

	free int // slots of the failure budget for the hives that are ahead
	up   int // instances that are up, and that no write is about to stop

	written  int   // hives that count towards the size of the current step
	budgeted int   // hives past their turn that are subject to the failure budget
	proven   bool  // a hive is healthy with the declaration that the rollout is moving to
	unproven []int // they have that declaration, but are not healthy with it

	writing []int // their write is due or in flight
	awaited []int // they use the budget, and are within their progress deadline
	failed  []int // they have missed that deadline
	spared  []int // an automatic rollback may not stop them
}

// isReverting reports whether the rollout is rolling back, or has halted while it did.
func (r *Record) isReverting() bool {
	return r.State == wire.RolloutReturning || r.RollbackFailure != ""
}

// classify groups the hives. If every hive that is not skipped is idle, none is treated as idle,
// because no hive could then prove the change.
func (p *Pass) classify() *hiveGroups {
	g, anyRunning := &hiveGroups{free: p.Plan.MaxOff}, false
	for i := 0; i < len(p.Hives) && !anyRunning; i++ {
		anyRunning = p.Hives[i].Left == "" && !p.Sights[i].Idle
	}
	for i := range p.Hives {
		h, idle := &p.Hives[i], anyRunning && p.Sights[i].Idle
		waiting, arrived, inFlight := h.queued(), h.Phase == Changed || h.Phase == AlreadyChanged, p.writeUnconfirmed(i)
		if p.isReverting() {
			waiting, arrived, inFlight = h.Phase == Changed && !p.awaitsRepair(i), h.Phase == RolledBack || h.Phase == Waiting, inFlight || h.Phase == Selected
		}
		ahead := waiting || h.writePending() && !inFlight
		if h.usesBudget() && !(ahead && p.needsSlot(i)) {
			g.free--
		}
		if p.staysUp(i) {
			g.up++
		}
		if h.Left == "" && h.Phase != Waiting && h.Phase != AlreadyChanged && !idle {
			g.written++
		}
		if h.budgeted() && !waiting {
			g.budgeted++
		}
		switch {
		case !arrived || h.Left != "":
		case !h.Unwell && !idle:
			g.proven = true
		case h.Phase != Waiting && !idle:
			g.unproven = append(g.unproven, i)
		}
		switch {
		case ahead:
			r := p.rankOf(i, idle && !p.isReverting())
			if g.ahead[r] = append(g.ahead[r], i); waiting {
				g.waiting++
			} else {
				g.selected++
			}
		case inFlight:
			g.writing = append(g.writing, i)
		case h.Failed && !p.isReverting() && (h.Left == "" || h.Inherited), h.Lapsed && h.usesBudget():
			g.failed = append(g.failed, i)
		case h.usesBudget():
			g.awaited = append(g.awaited, i)
		}
	}
	// A slot stays with its hive, and otherwise goes to the instance that has been down longest. In a
	// rollout, a hive that is selected keeps its place in the step.
	claim := func(i int) Millis {
		switch h, down := &p.Hives[i], min(p.Sights[i].downFor, restartWindow); {
		case h.Phase == Selected:
			return forever
		case h.Slot:
			return restartWindow + 1 + down
		default:
			return down
		}
	}
	slices.SortStableFunc(g.ahead[rankHolding], func(a, b int) int { return cmp.Compare(claim(b), claim(a)) })
	if g.up == 0 && !p.isReverting() {
		p.rotateDeadHives(g)
	}
	// An app brings its silent hives up to date when they return, within the budget.
	if len(g.ahead[rankSilent]) > 0 && g.proven && p.Doubt == 0 && p.Plan.hasCatchUp() {
		g.waiting, g.ahead[rankSilent] = g.waiting-len(g.ahead[rankSilent]), nil
	}
	return g
}

// rotateDeadHives puts the hives that need no slot first, beginning with the one that was written longest
// ago. Otherwise one host with a fault of its own would be the canary of every attempt to end an outage.
func (p *Pass) rotateDeadHives(g *hiveGroups) {
	var dead []int
	for _, r := range []rank{rankHolding, rankUnhealthy} {
		g.ahead[r] = slices.DeleteFunc(g.ahead[r], func(i int) bool {
			isDead := p.Hives[i].queued() && p.Sights[i].Condition == OutOfSync && !p.needsSlot(i)
			if isDead {
				dead = append(dead, i)
			}
			return isDead
		})
	}
	slices.SortStableFunc(dead, func(a, b int) int { return cmp.Compare(p.Sights[a].Revision, p.Sights[b].Revision) })
	g.ahead[rankHolding] = append(dead, g.ahead[rankHolding]...)
}

func (p *Pass) rankOf(i int, idle bool) rank {
	switch h := &p.Hives[i]; {
	case h.usesBudget():
		return rankHolding
	case h.writePending():
		return rankSelected
	case p.Sights[i].Condition == Silent && !p.declarationBehind(i):
		return rankSilent
	case h.Unwell:
		return rankUnhealthy
	case idle:
		return rankIdle
	}
	return rankHealthy
}

// needsSlot reports whether a write to hive i needs a free slot: the hive is healthy, or its instance
// serves.
func (p *Pass) needsSlot(i int) bool {
	obs := &p.Sights[i]
	return obs.Condition != Silent && (!p.Hives[i].Unwell || obs.downFor < restartWindow)
}

// staysUp reports whether the instance on hive i is up, and has no write of the rollout still to apply.
// A hive that was rolled back must also have proven that the old version works.
func (p *Pass) staysUp(i int) bool {
	h, obs := &p.Hives[i], &p.Sights[i]
	return obs.Condition != Silent && obs.downFor == 0 && !p.writeUnconfirmed(i) && (obs.applied || h.Phase == Waiting) && !(h.Phase == RolledBack && h.Unwell)
}

// admit reports whether hive i may be written now. If so, it charges the write to g.
func (p *Pass) admit(g *hiveGroups, i int) bool {
	obs, needsSlot, othersUp := &p.Sights[i], p.needsSlot(i), g.up
	hasOldConfig := obs.otherConfig && !p.Hives[i].Diverged // the change never took effect
	if p.staysUp(i) {
		othersUp--
	}
	switch {
	case needsSlot && g.free <= 0:
		return false
	// An automatic rollback tests the old version on one hive at a time, and never on the last instance.
	case p.Automatic && (othersUp == 0 || !g.proven && len(g.unproven)+len(g.writing) > 0) && obs.Condition != Silent && obs.downFor < briefOutage && !hasOldConfig:
		if g.spared = append(g.spared, i); needsSlot && p.Hives[i].Slot {
			g.free-- // it keeps that slot
		}
		return false
	case needsSlot:
		g.free--
	}
	g.up = othersUp
	return true
}

// selectHives selects those of the next limit waiting hives that may be written now. Idle and silent
// hives cannot test a change, so they wait until it is proven and all other hives are written.
func (p *Pass) selectHives(g *hiveGroups, limit int) {
	othersAhead := len(g.writing) > 0
	for r, hives := range g.ahead {
		if rank(r) >= rankIdle && (!g.proven || othersAhead) || rank(r) == rankSilent && p.Doubt > 0 {
			return
		}
		for _, i := range hives {
			h := &p.Hives[i]
			if othersAhead = true; !h.writePending() {
				if limit--; limit < 0 || p.declarationBehind(i) && h.Left == "" {
					continue
				}
			}
			if p.admit(g, i) {
				p.selectHive(i, g.proven)
				g.writing = append(g.writing, i)
			}
		}
	}
}

// selectHive makes the write to hive i due. A hive that takes a slot keeps it until it is healthy.
// One that was unhealthy with its declared config keeps it only until it serves again, provided that the change is proven.
func (p *Pass) selectHive(i int, proven bool) {
	h, obs := &p.Hives[i], &p.Sights[i]
	h.Slot = h.Slot || p.needsSlot(i)
	h.Counts = h.Counts || h.Inherited || h.Slot && (!proven || !h.Unwell || obs.otherConfig)
	h.Carried, h.Inherited = h.Carried || h.Inherited, false
	switch h.Phase {
	case Waiting:
		h.Phase, h.Diverged = Selected, obs.otherConfig
	case Changed:
		h.Phase = SelectedForRollback
	case Selected, SelectedForRollback, AlreadyChanged, RolledBack, Stuck: // it is selected already, or never will be
	}
}
