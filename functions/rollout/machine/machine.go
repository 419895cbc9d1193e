// Package machine is the state machine of a rollout, which applies one change to many hives
// (managed hosts) in steps. The package is deterministic and does no I/O. The driver in package
// rollout supplies the time and the observations, and performs the effects.
//
// Start with [Look], which is one reconcile pass. In each pass the driver
//
//  1. loads the stored [Record] and [Hive] entries, and observes each hive as a [Sight];
//  2. sends the requests that [Look.Orders] returns to the declare function, which owns the
//     hives' declarations (their desired state);
//  3. passes the results to [Look.Advance], and saves the new state.
//
// So one pass saves the decision to change a hive, and a later pass, possibly on another replica,
// makes the change.
//
// Some exported names differ from the terms that operators use:
//
//	MaxOff           the failure budget (max_unhealthy): how many hives may be unhealthy at once
//	Deadline         the progress deadline: how long one hive may be unhealthy in total
//	Off, Silent      out of sync; without a recent report
//	Unwell           not healthy; a hive is healthy once it has been in sync for HealthyFor
//	Counts           the hive is subject to the failure budget
//	Inherited        an earlier rollout left the hive unhealthy (Carried, once this one changes it)
//	Placed           selected to be changed; this is the hive's "turn"
//	Already          had the change before its turn
//	Has              the hive's declaration contains the change
//	Idle             an agent (workload) to be changed is not up, and the change does not start it
//	Sight.For        how long the hive has been in its current condition
//	Left             why a hive is skipped ("left alone")
//	Return, Back     rollback; rolled back
//	Looked           the time of the last pass
//	Driven           the clock for progress deadlines; Ticking while running or rolling back (Moving)
//	Lonely           the time spent waiting for a first hive to be healthy with the change
//	Doubt            the remaining grace period for hives to report after a suspected NATS outage
//	Tally            the summary of the last pass; Tally.Seen is false before the first
//
// docs/rollouts.md describes the rules, and invariants_test.go lists the invariants.
package machine

import (
	"fmt"
	"strings"

	"muster/wire"
)

// Look is the state of one reconcile pass: a stored rollout together with current observations of
// its hives.
type Look struct {
	Record
	Hives  []Hive  // per-hive progress, sorted by name
	Sights []Sight // Sights[i] is the observation of Hives[i]
	Now    Millis  // time of the pass, by the NATS server's clock
}

// Advance updates the record and the hives from the observations and from answers, which are the
// results of this pass's [Look.Orders]. It then selects the next hives to change or roll back.
func (l *Look) Advance(answers []Answer) {
	elapsed := l.refresh(answers)
	waitingFor := ""
	if l.State == wire.RolloutRunning {
		waitingFor = l.rollForward(elapsed)
	}
	if l.State == wire.RolloutReturning {
		l.resetDeadlines()
		waitingFor = l.rollBack()
	}
	l.Ticking = l.Moving()
	l.Tally = l.summarize(waitingFor)
}

// refresh advances the clock l.Driven, applies the answers and updates the health of every hive. It
// returns the time since the last pass that counts towards progress deadlines.
func (l *Look) refresh(answers []Answer) (elapsed Millis) {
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
func (l *Look) awaitsReports() bool {
	for i := 0; l.Doubt > 0 && i < len(l.Hives); i++ {
		if l.Hives[i].budgeted() && l.Sights[i].Condition == Silent {
			return true
		}
	}
	return false
}

// resetDeadlines gives every hive a full progress deadline if a resume or a rollback has set
// [Record.Renew]. A resume clears each hive's Failed flag. A rollback keeps Failed for operators to
// see, and clears Inherited.
func (l *Look) resetDeadlines() {
	if !l.Renew {
		return
	}
	l.Renew, l.Lonely = false, 0
	for i := range l.Hives {
		h := &l.Hives[i]
		h.resetDeadline(l.Driven)
		h.Failed = h.Failed && l.State == wire.RolloutReturning
		h.Inherited = h.Inherited && l.State != wire.RolloutReturning
	}
}

// hiveGroups classifies the hives of a running rollout. The slices hold indexes into [Look.Hives].
type hiveGroups struct {
	changed    int   // hives that count towards the size of the current step
	budgeted   int   // hives past their turn that are subject to the failure budget
	budgetUsed int   // hives that use the failure budget now
	proven     bool  // at least one hive is healthy with the change
	unproven   []int // past their turn and not skipped, but not healthy with the change

	// Hives past their turn.
	pending []int // selected, but the change is not confirmed yet
	awaited []int // unhealthy, and still within the progress deadline
	failed  []int // missed the progress deadline

	// Hives waiting for their turn, in the order in which the queues are served. Hives in
	// recovering and degrading are not changed, and block the later queues until a later pass puts
	// them in another queue.
	inherited  []int // left unhealthy by an earlier rollout
	healthy    []int
	recovering []int // expected to become healthy, or the observed declaration is outdated
	outOfSync  []int // out of sync for a whole progress deadline
	degrading  []int // out of sync for less than a progress deadline
	idle       []int // healthy, but the agent is not running, so its health does not test the change
	silent     []int // no recent report
}

// waiting returns the number of hives that are waiting for their turn.
func (c *hiveGroups) waiting() int {
	return len(c.inherited) + len(c.healthy) + len(c.recovering) + len(c.outOfSync) + len(c.degrading) + len(c.idle) + len(c.silent)
}

// classify groups the hives. It also moves a waiting hive that already has the change to phase
// [Already], unless the hive is recovering or degrading. If every hive that is not skipped is idle,
// none is treated as idle, because no hive could then prove the change and the rollout could never
// finish.
func (l *Look) classify() (c hiveGroups) {
	anyRunning := false
	for i := 0; i < len(l.Hives) && !anyRunning; i++ {
		anyRunning = l.Hives[i].Left == "" && !l.Sights[i].Idle
	}
	for i := range l.Hives {
		h, idle := &l.Hives[i], anyRunning && l.Sights[i].Idle
		if h.queued() {
			if queue := l.queueFor(&c, i, idle); l.Sights[i].Has && queue != &c.recovering && queue != &c.degrading {
				h.Phase = Already
			} else {
				*queue = append(*queue, i)
			}
		}
		c.count(h, i, idle)
	}
	return c
}

// count adds hive i to the counters and to the lists of hives past their turn. An idle hive counts
// towards the failure budget, but neither fills the step nor proves the change.
func (c *hiveGroups) count(h *Hive, i int, idle bool) {
	c.proven = c.proven || h.healthyWithChange() && !idle
	hadTurn := h.Left == "" && h.Phase != Waiting && h.Phase != Already
	if hadTurn && !idle {
		c.changed++
	}
	if h.usesBudget() {
		c.budgetUsed++
	}
	if h.Left == "" && h.Phase != Waiting && !h.healthyWithChange() {
		c.unproven = append(c.unproven, i)
	}
	// An inherited hive that will not get a turn, because it is skipped or already has the change,
	// is awaited and can fail like a changed hive.
	if !hadTurn && (!h.Inherited || h.queued()) {
		return
	}
	if h.budgeted() {
		c.budgeted++
	}
	switch {
	case h.writePending():
		c.pending = append(c.pending, i)
	case h.Failed:
		c.failed = append(c.failed, i)
	case h.usesBudget():
		c.awaited = append(c.awaited, i)
	}
}

// queueFor returns the queue in which hive i waits for its turn. A flapping hive, which is in sync
// at times but never for long enough to be healthy, is treated as out of sync after two progress
// deadlines. Otherwise it would block the rollout forever.
func (l *Look) queueFor(c *hiveGroups, i int, idle bool) *[]int {
	h, s := &l.Hives[i], &l.Sights[i]
	unhealthyFor := h.deadlineUsed(l.Driven)
	switch {
	case l.declarationBehind(i):
		return &c.recovering
	case h.Inherited:
		return &c.inherited
	case !h.Unwell && idle:
		return &c.idle
	case !h.Unwell:
		return &c.healthy
	case s.Condition == Silent && l.Doubt == 0: // no recent outage explains the silence
		return &c.silent
	case s.Condition == Silent, s.Condition == InSync && unhealthyFor < 2*l.Plan.Deadline:
		return &c.recovering
	case max(unhealthyFor, s.For) >= l.Plan.Deadline:
		return &c.outOfSync
	}
	return &c.degrading
}

// rollForward advances a running rollout as far as it can go now: it fails the rollout, completes
// steps, or selects the next hives to change. It returns a description of what the rollout then
// waits for, or "" if the rollout has stopped running.
func (l *Look) rollForward(elapsed Millis) (waitingFor string) {
	c := l.classify()
	if reason := l.failureReason(&c); reason != "" {
		l.fail(reason)
		return ""
	}
	// l.Lonely accumulates only while the rollout waits for a first hive to be healthy with the
	// change. The branches that keep waiting store it again.
	unprovenFor := l.Lonely + elapsed
	l.Lonely = 0
	// A step's target is the total number of hives to have changed by the end of that step.
	remainingInStep := func() int { return min(l.Plan.stepTarget(l.Step, len(l.Hives))-c.changed, c.waiting()) }
	for remainingInStep() <= 0 && len(c.pending)+len(c.awaited) == 0 {
		if !c.proven {
			return l.awaitHealthyHive(&c, unprovenFor)
		}
		if l.Step == len(l.Plan.Steps)-1 {
			l.State = wire.RolloutDone
			return ""
		}
		l.Step++
	}
	// A hive that is already unhealthy at its turn is exempt from the failure budget, unless an
	// earlier rollout made it unhealthy.
	selectHives := func(queue []int, limit int) {
		for _, i := range queue[:max(min(len(queue), limit), 0)] {
			h := &l.Hives[i]
			h.Phase, h.Counts, h.Carried, h.Inherited = Placed, !h.Unwell || h.Inherited, h.Inherited, false
			c.pending = append(c.pending, i)
		}
	}
	switch {
	case remainingInStep() <= 0:
	case len(c.inherited) > 0: // these already use the failure budget
		selectHives(c.inherited, remainingInStep())
	case len(c.healthy) > 0:
		selectHives(c.healthy, min(remainingInStep(), l.Plan.MaxOff-c.budgetUsed))
	case len(c.pending) > 0, len(c.recovering) > 0 && len(c.awaited) > 0:
		// Select no more hives for now: the remaining ones are unhealthy or idle, and hives that
		// were selected earlier are still pending or awaited.
	case len(c.recovering) > 0:
		return l.listNames(c.recovering) + " to be healthy before the change"
	case len(c.outOfSync) > 0:
		selectHives(c.outOfSync, remainingInStep())
	case len(c.degrading) > 0:
		return fmt.Sprintf("%s to be healthy before the change, or out of sync for %s", l.listNames(c.degrading), l.Plan.Deadline)
	case c.proven && len(c.idle) > 0:
		selectHives(c.idle, min(remainingInStep(), l.Plan.MaxOff-c.budgetUsed))
	case c.proven:
		selectHives(c.silent, remainingInStep())
	case len(c.silent) == 0: // only idle hives are left
		return l.awaitHealthyHive(&c, unprovenFor)
	case unprovenFor >= l.Plan.Deadline:
		l.fail(fmt.Sprintf("no hive was healthy with the change for %s, and only silent hives are left: %s", l.Plan.Deadline, l.listNames(c.silent)))
		return ""
	default:
		l.Lonely = unprovenFor
		return "a hive to be healthy with the change, before silent hives are changed"
	}
	return l.describeWait(c.awaited, c.pending)
}

// awaitHealthyHive keeps a step open until at least one hive is healthy with the change. It fails
// the rollout if that does not happen within the progress deadline, or cannot happen because every
// hive past its turn was skipped. waited is the time spent waiting so far.
func (l *Look) awaitHealthyHive(c *hiveGroups, waited Millis) (waitingFor string) {
	switch {
	case len(c.unproven) == 0:
		l.fail("every hive was skipped")
	case waited >= l.Plan.Deadline:
		l.fail(fmt.Sprintf("no hive became healthy with the change within %s: %s", l.Plan.Deadline, l.listNames(c.unproven)))
	default:
		l.Lonely = waited
		return l.listNames(c.unproven) + " to be healthy"
	}
	return ""
}

// failureReason returns why the failed hives fail the whole rollout, or "" if they do not. They do
// if they fill the failure budget, if all hives that are subject to the budget have failed, or if
// an Inherited or Carried hive has failed and is silent.
func (l *Look) failureReason(c *hiveGroups) string {
	var silent []string
	var inherited []int
	fatal := len(c.failed) >= l.Plan.MaxOff || len(c.failed) > 0 && len(c.failed) == c.budgeted
	for _, i := range c.failed {
		h, isSilent := &l.Hives[i], l.Sights[i].Condition == Silent
		if h.Inherited || h.Carried {
			inherited, fatal = append(inherited, i), fatal || isSilent
		}
		if isSilent && len(silent) < maxWorst { // list no more hives than the status does
			silent = append(silent, h.Name)
		}
	}
	if !fatal {
		return ""
	}
	reason := fmt.Sprintf("%s failed: not healthy for %s", l.listNames(c.failed), l.Plan.Deadline)
	if inherited != nil {
		reason += "; an earlier rollout had left " + l.listNames(inherited) + " unhealthy"
	}
	if silent != nil { // silent hives would block every later rollout too
		reason += "; to leave out silent hives, run muster rollout start under a new name with --exclude " + strings.Join(silent, ",")
	}
	return reason
}

// fail halts the rollout, and starts a rollback if the plan requests one on failure.
func (l *Look) fail(reason string) {
	l.State, l.Message = wire.RolloutHalted, reason
	if l.Plan.OnFailure == wire.OnFailureReturn {
		l.Return()
	}
}

// describeWait returns the waiting_for text of the status: the hives that have yet to become
// healthy or, if there are none, the hives that the declare function has yet to change.
func (l *Look) describeWait(awaited, pending []int) string {
	if len(awaited) > 0 {
		return l.listNames(awaited) + " to be healthy"
	}
	return "the declare function to change " + l.listNames(pending)
}

// listNames formats the names of the first few of the given hives for a message.
func (l *Look) listNames(hives []int) string {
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
