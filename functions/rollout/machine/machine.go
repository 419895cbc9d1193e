// Package machine is the state machine of a rollout, which applies one change to many hives in
// steps. The package is deterministic and does no I/O. The driver in package rollout supplies the
// time and the observations, and performs the effects.
//
// Start with [Pass], which is one reconcile pass. In each pass the driver
//
//  1. loads the stored [Record] and [Hive] entries, and observes each hive as a [Observation];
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
// Some exported names differ from the terms that operators use:
//
//	MaxOff           the failure budget (max_unhealthy): how many hives may be unhealthy at once
//	Deadline         the progress deadline: how long one hive may be unhealthy in total
//	Off, Silent      out of sync; without a recent report
//	Unwell           not healthy; a hive is healthy once it has been in sync for HealthyFor
//	Counts           the hive uses the failure budget whenever it is not healthy
//	Inherited        an earlier rollout left the hive unhealthy (Carried, once this one changes it)
//	Placed           selected to be changed; this is the hive's "turn"
//	Already          had the change before its turn
//	Has              the hive's declaration contains the change
//	Idle             an agent to be changed is not up, and the change does not start it
//	Sight.For        how long the hive has been in its current condition
//	Left             why a hive is skipped ("left alone")
//	Return, Back     rollback; rolled back
//	Looked           the time of the last pass
//	Driven           the clock for progress deadlines; Ticking while running or rolling back (Moving)
//	Lonely           the time spent waiting for a first hive to be healthy with the change
//	Doubt            the remaining grace period for hives to report after a suspected NATS outage
//	Tally            the summary of the last pass; Tally.Seen is false before the first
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

// Advance updates the record and the hives from the observations and from answers, which are the
// results of this pass's [Pass.Requests]. It then selects the next hives to change or roll back.
func (l *Pass) Advance(answers []Result) {
	waited := l.refresh(answers)
	waited += l.Lonely
	l.Lonely = 0 // the branches that keep waiting for a first healthy hive store it again
	waitingFor := ""
	if l.State == wire.RolloutRunning {
		waitingFor = l.rollForward(waited)
	}
	if l.Renew {
		waited = 0
	}
	if l.State == wire.RolloutReturning {
		l.resetDeadlines()
		waitingFor = l.rollBack(waited)
	} else if l.State == wire.RolloutHalted && l.RollbackFailure != "" {
		l.endRollbackIfRecovered()
	}
	l.Ticking = l.Moving()
	l.Tally = l.summarize(waitingFor)
}

// refresh advances the clock l.Driven, applies the answers and updates the health of every hive. It
// returns the time since the last pass that counts towards progress deadlines.
func (l *Pass) refresh(answers []Result) (elapsed Millis) {
	// No hive can get the change a second time, so a rollout that has begun to roll back continues with
	// that, even if it was resumed by an older replica or after it was superseded.
	if l.Renew && l.State == wire.RolloutRunning && slices.ContainsFunc(l.Hives, func(h Hive) bool { return h.Phase == SelectedForRollback || h.Phase == RolledBack }) {
		l.RollBack()
	}
	for i := 0; !l.HasSlots && i < len(l.Hives); i++ {
		h := &l.Hives[i]
		h.Slot = h.Slot || h.Counts && h.usesBudget()
	}
	l.HasSlots = true
	previousPass := l.Looked
	if elapsed = l.tick(l.Now); l.awaitsReports() {
		l.Driven, elapsed = l.Driven-elapsed, 0
	}
	l.resetDeadlines()
	for _, a := range answers {
		l.applyAnswer(a)
	}
	for i := range l.Hives {
		// A hive starts out as healthy, so mark it unhealthy if the first pass cannot evaluate it
		// because the observed declaration is missing or outdated.
		if !l.Tally.Seen && l.declarationBehind(i) {
			l.Hives[i].setHealthy(false, l.Driven)
		}
		l.updateHealth(i, previousPass)
	}
	return elapsed
}

// awaitsReports reports whether a hive that is subject to the failure budget is silent during the
// grace period l.Doubt. That period starts after a long gap between two passes, which suggests that
// NATS was down and hives could not report. Progress deadlines are suspended while this holds.
func (l *Pass) awaitsReports() bool {
	for i := 0; l.Doubt > 0 && i < len(l.Hives); i++ {
		if l.Hives[i].budgeted() && l.Sights[i].Condition == Silent {
			return true
		}
	}
	return false
}

// resetDeadlines gives every hive a full progress deadline if a resume or a rollback has set
// [Record.Renew]. A resume clears each hive's Failed flag. A rollback keeps it for operators to see.
func (l *Pass) resetDeadlines() {
	if !l.Renew {
		return
	}
	l.Renew, l.Lonely = false, 0
	for i := range l.Hives {
		h := &l.Hives[i]
		h.resetDeadline(l.Driven)
		h.Failed, h.Lapsed = h.Failed && l.State == wire.RolloutReturning, false
	}
}

// describeWait returns the waiting_for text of the status: the hives that have yet to become
// healthy or, if there are none, the hives that the declare function has yet to change.
func (l *Pass) describeWait(g *hiveGroups) string {
	if len(g.awaited) > 0 {
		return l.listNames(g.awaited) + " to be healthy"
	}
	return "the declare function to change " + l.listNames(g.writing)
}

// listNames formats the names of the first few of the given hives for a message.
func (l *Pass) listNames(hives []int) string {
	const limit = 3
	var names []string
	for _, i := range hives[:min(len(hives), limit)] {
		names = append(names, l.Hives[i].Name)
	}
	if len(hives) > limit {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), len(hives)-limit)
	}
	return strings.Join(names, ", ")
}
