// Package machine is the state machine of a rollout. The package is deterministic and does no I/O.
// The driver in package rollout supplies the time and the observations, and performs the effects.
//
// Start with [Pass], which is one reconcile pass. In each pass the driver
//
//  1. loads the stored [Record] and [Hive] entries, and observes each hive as an [Observation];
//  2. sends the requests that [Pass.Requests] returns to the declare function;
//  3. passes the results to [Pass.Advance], and saves the new state.
//
// So one pass saves the decision to change a hive, and a later pass, possibly on another replica,
// makes the change.
//
// A rollout and its rollback select hives with the same code, in budget.go. Three properties hold
// for both, and invariants_test.go checks them in a model:
//
//  1. Budget. Stopping an instance that serves takes a slot of the failure budget, at least until
//     that hive serves again. An automatic rollback does not stop the last instance that is up,
//     nor a second one before the old version is healthy somewhere.
//  2. No idle wait. A hive that needs no slot is changed as soon as the steps allow.
//  3. Evidence. "Done" and "returned" need a hive that is healthy with the resulting declaration.
//     A rollback also halts if a hive that holds a slot does not recover.
//
// A silent hive is the exception to the first property, because it can neither show that it serves
// nor give a slot back. It is changed last and without a slot, or left to its app's catch-up.
//
// Whether an instance serves is judged when its change is sent. If a dead instance recovers while that
// request is under way, the change stops it without a slot, and a rollback does not wait for it.
//
// docs/rollouts.md describes the rules.
package machine

import (
	"fmt"
	"slices"
	"strings"

	"muster/wire"
)

// Pass is the state of one reconcile pass: a stored rollout together with current observations of
// its hives.
type Pass struct {
	Record
	Hives  []Hive        // per-hive progress, sorted by name
	Sights []Observation // Sights[i] is the observation of Hives[i]
	Now    Millis        // time of the pass, by the NATS server's clock
}

// Advance updates the record and the hives from the observations and from the results of this
// pass's [Pass.Requests]. It then selects the next hives to change or roll back.
func (p *Pass) Advance(results []Result) {
	previousPass := p.Looked
	waited := p.refresh(results)
	waited += p.Lonely
	p.Lonely = 0 // the branches that keep waiting for a first healthy hive store it again
	waitingFor := ""
	if p.State == wire.RolloutRunning {
		waitingFor = p.rollForward(waited)
	}
	if p.Renew {
		waited = 0
	}
	if p.State == wire.RolloutReturning {
		p.resetDeadlines()
		p.includeTouched(previousPass)
		waitingFor = p.rollBack(waited)
	} else if p.State == wire.RolloutHalted && p.RollbackFailure != "" {
		p.endRollbackIfRecovered()
	}
	p.Ticking = p.Moving()
	p.Tally = p.summarize(waitingFor)
}

// refresh advances the clock p.Driven, applies the results and updates the health of every hive. It
// returns the time since the last pass that counts towards progress deadlines.
func (p *Pass) refresh(results []Result) (elapsed Millis) {
	// No hive can get the change a second time, so a rollout that has begun to roll back continues with
	// that, even if it was resumed by an older replica or after it was superseded.
	if p.Renew && p.State == wire.RolloutRunning && slices.ContainsFunc(p.Hives, func(h Hive) bool { return h.Phase == SelectedForRollback || h.Phase == RolledBack }) {
		p.RollBack()
	}
	for i := 0; !p.HasSlots && i < len(p.Hives); i++ {
		h := &p.Hives[i]
		h.Slot = h.Slot || h.Counts && h.usesBudget()
	}
	p.HasSlots = true
	previousPass := p.Looked
	if elapsed = p.tick(p.Now); p.awaitsReports() {
		p.Driven, elapsed = p.Driven-elapsed, 0
	}
	p.resetDeadlines()
	for _, result := range results {
		p.applyResult(result)
	}
	for i := range p.Hives {
		// A hive starts out as healthy, so mark it unhealthy if the first pass cannot evaluate it
		// because the observed declaration is missing or outdated.
		if !p.Tally.Seen && p.declarationBehind(i) {
			p.Hives[i].setHealthy(false, p.Driven)
		}
		p.updateHealth(i, previousPass)
	}
	return elapsed
}

// awaitsReports reports whether a hive that is subject to the failure budget is silent during the
// grace period p.Doubt. That period starts after a long gap between two passes, which suggests that
// NATS was down and hives could not report. Progress deadlines are suspended while this holds.
func (p *Pass) awaitsReports() bool {
	for i := 0; p.Doubt > 0 && i < len(p.Hives); i++ {
		if p.Hives[i].budgeted() && p.Sights[i].Condition == Silent {
			return true
		}
	}
	return false
}

// resetDeadlines gives every hive a full progress deadline if a resume or a rollback has set
// [Record.Renew]. A resume clears each hive's Failed flag. A rollback keeps it for operators to see.
func (p *Pass) resetDeadlines() {
	if !p.Renew {
		return
	}
	p.Renew, p.Lonely = false, 0
	for i := range p.Hives {
		h := &p.Hives[i]
		h.resetDeadline(p.Driven)
		h.Failed, h.Lapsed = h.Failed && p.State == wire.RolloutReturning, false
	}
}

// describeWait returns the waiting_for text of the status: the hives that have yet to become
// healthy or, if there are none, the hives that the declare function has yet to change.
func (p *Pass) describeWait(g *hiveGroups) string {
	if len(g.awaited) > 0 {
		return p.listNames(g.awaited) + " to be healthy"
	}
	return "the declare function to change " + p.listNames(g.writing)
}

// listNames formats the names of the first few of the given hives for a message.
func (p *Pass) listNames(hives []int) string {
	const limit = 3
	var names []string
	for _, i := range hives[:min(len(hives), limit)] {
		names = append(names, p.Hives[i].Name)
	}
	if len(hives) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), len(hives)-limit)
	}
	return strings.Join(names, ", ")
}
