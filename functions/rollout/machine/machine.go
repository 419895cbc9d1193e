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
		waitingFor = l.back()
	}
	l.Ticking = l.Moving()
	l.Tally = l.tally(waitingFor)
}

// see takes the time, answers and sights, and tells how much of deadlines has passed.
func (l *Look) see(answers []Answer) (passed Millis) {
	last := l.Looked
	passed = l.tick(l.Now)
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
	}
}

// census sorts the hives of a running rollout, but for those that are left alone.
type census struct {
	changed, counted, places int
	proven                   bool  // some hive is healthy with the change
	due, awaited, failed     []int // of those that have had their turn

	// Those that wait for their turn, in the order in which they get it. Who is rising or falling holds up those behind.
	healthy, rising, off, falling, silent []int
}

func (c *census) waiting() int {
	return len(c.healthy) + len(c.rising) + len(c.off) + len(c.falling) + len(c.silent)
}

func (l *Look) census() (c census) {
	for i := range l.Hives {
		switch h := &l.Hives[i]; {
		case h.Left != "" || h.Phase == Already:
		case h.Phase == Waiting:
			if queue := l.queue(&c, i); l.Sights[i].Has && queue != &c.rising && queue != &c.falling {
				h.Phase = Already
			} else {
				*queue = append(*queue, i)
			}
		default:
			c.count(h, i)
		}
		c.proven = c.proven || l.Hives[i].proves()
	}
	return c
}

// count takes a hive that has had its turn.
func (c *census) count(h *Hive, i int) {
	c.changed++
	if h.counted() {
		c.counted++
	}
	if h.hasPlace() {
		c.places++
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
func (l *Look) queue(c *census, i int) *[]int {
	h, s := &l.Hives[i], &l.Sights[i]
	used := h.used(l.Driven)
	switch {
	case l.behind(i):
		return &c.rising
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
	if n := len(c.failed); n >= l.Plan.MaxOff || n > 0 && n == c.counted {
		l.fail(fmt.Sprintf("%s failed: not healthy for %s", l.names(c.failed), l.Plan.Deadline))
		return ""
	}
	lonely := l.Lonely + passed
	l.Lonely = 0
	room := func() int { return min(l.Plan.reach(l.Step, len(l.Hives))-c.changed, c.waiting()) }
	for room() <= 0 && len(c.due)+len(c.awaited) == 0 {
		if l.Step == len(l.Plan.Steps)-1 {
			l.State = wire.RolloutDone
			return ""
		}
		l.Step++
	}
	place := func(queue []int, most int) {
		for _, i := range queue[:max(min(len(queue), most), 0)] {
			l.Hives[i].Phase, l.Hives[i].Counts = Placed, !l.Hives[i].Unwell
			c.due = append(c.due, i)
		}
	}
	switch {
	case room() <= 0:
	case len(c.healthy) > 0:
		place(c.healthy, min(room(), l.Plan.MaxOff-c.places))
	case len(c.due) > 0, len(c.rising) > 0 && len(c.awaited) > 0:
	case len(c.rising) > 0:
		return l.names(c.rising) + " to be healthy before the change"
	case len(c.off) > 0:
		place(c.off, room())
	case len(c.falling) > 0:
		return fmt.Sprintf("%s to be healthy before the change, or off for %s", l.names(c.falling), l.Plan.Deadline)
	case c.proven:
		place(c.silent, room())
	case lonely >= l.Plan.Deadline:
		l.fail(fmt.Sprintf("no hive was healthy with the change for %s, and only silent ones are left: %s", l.Plan.Deadline, l.names(c.silent)))
		return ""
	default:
		l.Lonely = lonely
		return "a hive that is healthy with the change, before silent ones get it"
	}
	return l.awaits(c.awaited, c.due)
}

func (l *Look) fail(why string) {
	l.State, l.Message = wire.RolloutHalted, why
	if l.Plan.OnFailure == wire.OnFailureReturn {
		l.Return()
	}
}

// back is forth for a rollout that returns.
func (l *Look) back() (waitingFor string) {
	free := l.Plan.MaxOff
	for i := range l.Hives {
		if l.Hives[i].hasPlace() {
			free--
		}
	}
	var due, awaited, stuck []int
	for i := range l.Hives {
		h := &l.Hives[i]
		switch {
		case h.Phase != Changed:
		case h.Unwell || h.Left != "":
			h.Phase = Recalled
		case free > 0:
			h.Phase, free = Recalled, free-1
		}
		switch {
		case h.due():
			due = append(due, i)
		case h.hasPlace():
			awaited = append(awaited, i)
		case h.Phase == Stuck:
			stuck = append(stuck, i)
		}
	}
	if len(due)+len(awaited) > 0 { // else there was a place for whoever is still changed
		return l.awaits(awaited, due)
	}
	l.State = wire.RolloutReturned
	if len(stuck) > 0 {
		l.Message = strings.TrimPrefix(l.Message+"; "+l.names(stuck)+" could not be taken back", "; ")
	}
	return ""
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
