// Package machine decides what becomes of a rollout. Start with [Look]: a driver carries out its Orders, hands the answers to
// Advance, and stores what has changed. So a place is saved by one look, and the hive changed by a later one, of any driver.
//
// The rules are those of docs/rollouts.md; invariants_test.go says what always holds.
package machine

import (
	"fmt"
	"strings"

	"muster/wire"
)

// Look is a stored rollout beside what is seen now.
type Look struct {
	Record
	Hives  []Hive  // in order of name
	Sights []Sight // one for each
	Now    Millis  // by the server's clock
}

// Advance changes the record and the hives by what is seen and what was answered.
func (l *Look) Advance(answers []Answer) {
	passed := l.see(answers)
	waitingFor := ""
	if l.State == wire.RolloutRunning {
		waitingFor = l.forth(passed)
	}
	if l.State == wire.RolloutReturning {
		l.renew()
		waitingFor = l.rollBack()
	}
	l.Ticking = l.Moving()
	l.Tally = l.tally(waitingFor)
}

// see takes the time, answers and sights, and tells how much of deadlines has passed.
func (l *Look) see(answers []Answer) (passed Millis) {
	last := l.Looked
	if passed = l.tick(l.Now); l.awaitsReports() {
		l.Driven, passed = l.Driven-passed, 0
	}
	l.renew()
	for _, a := range answers {
		l.absorb(a)
	}
	for i := range l.Hives {
		if !l.Tally.Seen && l.behind(i) {
			l.Hives[i].setHealthy(false, l.Driven)
		}
		l.observe(i, last)
	}
	return passed
}

// awaitsReports reports whether a hive that uses the failure budget may be silent only because of an
// outage that has just ended. Deadlines do not run meanwhile.
func (l *Look) awaitsReports() bool {
	for i := 0; l.Doubt > 0 && i < len(l.Hives); i++ {
		if l.Hives[i].counted() && l.Sights[i].Condition == Silent {
			return true
		}
	}
	return false
}

// renew gives every hive a new deadline, if the record says so. A return keeps the failures, for people to see.
func (l *Look) renew() {
	if !l.Renew {
		return
	}
	l.Renew, l.Lonely = false, 0
	for i := range l.Hives {
		h := &l.Hives[i]
		h.renew(l.Driven)
		h.Failed = h.Failed && l.State == wire.RolloutReturning
		h.Inherited = h.Inherited && l.State != wire.RolloutReturning
	}
}

// census sorts the hives of a running rollout, but for those that are left alone.
type census struct {
	changed, counted, places int
	proven                   bool  // some hive is healthy with the change
	due, awaited, failed     []int // of those that have had their turn

	// Those that wait for their turn, in the order in which they get it. Who is rising or falling holds up those behind.
	inherited, healthy, rising, off, falling, idle, silent []int

	unproven []int // have the change but are not healthy, whether or not they use the failure budget
}

func (c *census) waiting() int {
	return len(c.inherited) + len(c.healthy) + len(c.rising) + len(c.off) + len(c.falling) + len(c.idle) + len(c.silent)
}

func (l *Look) census() (c census) {
	anyRunning := false
	for i := 0; i < len(l.Hives) && !anyRunning; i++ {
		anyRunning = l.Hives[i].Left == "" && !l.Sights[i].Idle
	}
	for i := range l.Hives {
		h, idle := &l.Hives[i], anyRunning && l.Sights[i].Idle
		if h.queued() {
			if queue := l.queue(&c, i, idle); l.Sights[i].Has && queue != &c.rising && queue != &c.falling {
				h.Phase = Already
			} else {
				*queue = append(*queue, i)
			}
		}
		c.count(h, i, idle)
	}
	return c
}

// count adds a hive to the step's size, the failure budget and the evidence for the change. An idle
// hive counts only towards the budget.
func (c *census) count(h *Hive, i int, idle bool) {
	c.proven = c.proven || h.proves() && !idle
	hadTurn := h.Left == "" && h.Phase != Waiting && h.Phase != Already
	if hadTurn && !idle {
		c.changed++
	}
	if h.hasPlace() {
		c.places++
	}
	if h.Left == "" && h.Phase != Waiting && !h.proves() {
		c.unproven = append(c.unproven, i)
	}
	if !hadTurn && (!h.Inherited || h.queued()) {
		return
	}
	if h.counted() {
		c.counted++
	}
	switch {
	case h.due():
		c.due = append(c.due, i)
	case h.Failed:
		c.failed = append(c.failed, i)
	case h.hasPlace():
		c.awaited = append(c.awaited, i)
	}
}

// queue is where a hive waits. One that comes and goes, and is never healthy, is off: else it would be waited for without end.
func (l *Look) queue(c *census, i int, idle bool) *[]int {
	h, s := &l.Hives[i], &l.Sights[i]
	used := h.used(l.Driven)
	switch {
	case l.behind(i):
		return &c.rising
	case h.Inherited:
		return &c.inherited
	case !h.Unwell && idle:
		return &c.idle
	case !h.Unwell:
		return &c.healthy
	case s.Condition == Silent && l.Doubt == 0:
		return &c.silent
	case s.Condition == Silent, s.Condition == InSync && used < 2*l.Plan.Deadline:
		return &c.rising
	case max(used, s.For) >= l.Plan.Deadline:
		return &c.off
	}
	return &c.falling
}

// forth takes a running rollout as far as it can go now, and tells what it waits for then.
func (l *Look) forth(passed Millis) (waitingFor string) {
	c := l.census()
	if why := l.failure(&c); why != "" {
		l.fail(why)
		return ""
	}
	lonely := l.Lonely + passed
	l.Lonely = 0
	room := func() int { return min(l.Plan.reach(l.Step, len(l.Hives))-c.changed, c.waiting()) }
	for room() <= 0 && len(c.due)+len(c.awaited) == 0 {
		if !c.proven {
			return l.awaitEvidence(&c, lonely)
		}
		if l.Step == len(l.Plan.Steps)-1 {
			l.State = wire.RolloutDone
			return ""
		}
		l.Step++
	}
	place := func(queue []int, most int) {
		for _, i := range queue[:max(min(len(queue), most), 0)] {
			h := &l.Hives[i]
			h.Phase, h.Counts, h.Carried, h.Inherited = Placed, !h.Unwell || h.Inherited, h.Inherited, false
			c.due = append(c.due, i)
		}
	}
	switch {
	case room() <= 0:
	case len(c.inherited) > 0: // they use the failure budget already
		place(c.inherited, room())
	case len(c.healthy) > 0:
		place(c.healthy, min(room(), l.Plan.MaxOff-c.places))
	case len(c.due) > 0, len(c.rising) > 0 && len(c.awaited) > 0:
	case len(c.rising) > 0:
		return l.names(c.rising) + " to be healthy before the change"
	case len(c.off) > 0:
		place(c.off, room())
	case len(c.falling) > 0:
		return fmt.Sprintf("%s to be healthy before the change, or off for %s", l.names(c.falling), l.Plan.Deadline)
	case c.proven && len(c.idle) > 0:
		place(c.idle, min(room(), l.Plan.MaxOff-c.places))
	case c.proven:
		place(c.silent, room())
	case len(c.silent) == 0: // only idle hives are left
		return l.awaitEvidence(&c, lonely)
	case lonely >= l.Plan.Deadline:
		l.fail(fmt.Sprintf("no hive was healthy with the change for %s, and only silent ones are left: %s", l.Plan.Deadline, l.names(c.silent)))
		return ""
	default:
		l.Lonely = lonely
		return "a hive that is healthy with the change, before silent ones get it"
	}
	return l.awaits(c.awaited, c.due)
}

// awaitEvidence holds a finished step until some hive is healthy with the change, and fails the
// rollout if none is within the deadline. waited is how long that has taken so far.
func (l *Look) awaitEvidence(c *census, waited Millis) (waitingFor string) {
	switch {
	case len(c.unproven) == 0:
		l.fail("every hive was left alone")
	case waited >= l.Plan.Deadline:
		l.fail(fmt.Sprintf("no hive became healthy with the change within %s: %s", l.Plan.Deadline, l.names(c.unproven)))
	default:
		l.Lonely = waited
		return l.names(c.unproven) + " to be healthy"
	}
	return ""
}

// failure returns why the failed hives fail the rollout, or "" if they do not.
func (l *Look) failure(c *census) string {
	var silent []string
	var inherited []int
	fatal := len(c.failed) >= l.Plan.MaxOff || len(c.failed) > 0 && len(c.failed) == c.counted
	for _, i := range c.failed {
		h, isSilent := &l.Hives[i], l.Sights[i].Condition == Silent
		if h.Inherited || h.Carried {
			inherited, fatal = append(inherited, i), fatal || isSilent
		}
		if isSilent && len(silent) < maxWorst {
			silent = append(silent, h.Name)
		}
	}
	if !fatal {
		return ""
	}
	why := fmt.Sprintf("%s failed: not healthy for %s", l.names(c.failed), l.Plan.Deadline)
	if inherited != nil {
		why += "; an earlier rollout had left " + l.names(inherited) + " unhealthy"
	}
	if silent != nil { // they would hold up every later rollout too
		why += "; to leave out silent hives, run muster rollout start under a new name with --exclude " + strings.Join(silent, ",")
	}
	return why
}

func (l *Look) fail(why string) {
	l.State, l.Message = wire.RolloutHalted, why
	if l.Plan.OnFailure == wire.OnFailureReturn {
		l.Return()
	}
}

func (l *Look) awaits(awaited, due []int) string {
	if len(awaited) > 0 {
		return l.names(awaited) + " to be healthy"
	}
	return "declare to change " + l.names(due)
}

// names names the first few of some hives.
func (l *Look) names(hives []int) string {
	const few = 3
	var names []string
	for _, i := range hives[:min(len(hives), few)] {
		names = append(names, l.Hives[i].Name)
	}
	if len(hives) > few {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), len(hives)-few)
	}
	return strings.Join(names, ", ")
}
