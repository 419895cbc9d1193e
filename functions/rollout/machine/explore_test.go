package machine

import (
	"strings"
	"testing"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/internal/testing/tier"
	"muster/wire"
)

// explorer is a model checker that visits every reachable state of a small world. In each simulated
// second, every hive may have any of the conditions, and one reconcile pass runs. A limited
// number of disruptions may occur between seconds. A cycle through a state in which the rollout is
// running or rolling back means that it may never end, and fails the test.
type explorer struct {
	t           *testing.T
	disruptions []event
	seconds     []event         // every way in which one second can pass
	seen        map[string]bool // visited states; true while a state is on the current path
	states      map[wire.RolloutStage]int
	path        []string
}

// conditions are the ways in which a hive can spend a second.
var conditions = []struct {
	name string
	set  func(*world, int)
}{
	{"good", func(w *world, i int) { w.setCondition(i, InSync) }},
	{"off", func(w *world, i int) { w.setCondition(i, OutOfSync) }},
	{"silent", func(w *world, i int) { w.setCondition(i, Silent) }},
	{"held", func(w *world, i int) { w.setDown(i, 0) }},
	{"restarting", func(w *world, i int) {
		if h := &w.hosts[i]; h.condition != Silent { // a dead instance does not restart without coming up
			w.setDown(i, max(h.downFor, 1))
		}
	}},
}

// A fleet has one character per hive: "?" takes any condition, "~" is only good, off or silent, "+" always
// follows its declaration, and "!" is like "?" but was left unhealthy by an earlier rollout.
var conditionCounts = map[rune]int{'?': len(conditions), '!': len(conditions), '~': 3, '+': 1}

// secondsOf returns every way in which one second can pass in a fleet.
func secondsOf(fleet string) []event {
	seconds := []event{{"", func(w *world) { w.advanceTime(second) }}}
	for i, kind := range fleet {
		var longer []event
		for _, s := range seconds {
			for _, c := range conditions[:conditionCounts[kind]] {
				longer = append(longer, event{s.name + " " + c.name, func(w *world) { s.do(w); c.set(w, i) }})
			}
		}
		seconds = longer
	}
	return seconds
}

// worldsOf returns a new rollout over a fleet for each kind of plan.
func worldsOf(fleet string) (worlds []*world) {
	for _, p := range []Plan{
		{MaxOff: 1, Steps: []string{"1", "100%"}, OnFailure: wire.OnFailureReturn},
		{MaxOff: 2, Steps: []string{"1", "100%"}, OnFailure: wire.OnFailureHalt},
		{MaxOff: len(fleet), Steps: []string{"100%"}, OnFailure: wire.OnFailureReturn},
	} {
		p.HealthyFor, p.Deadline = second, 2*second
		w := newWorld(len(fleet), p)
		for i, kind := range fleet {
			if kind == '!' {
				w.inherit(i)
			}
		}
		worlds = append(worlds, w)
	}
	return worlds
}

// explore checks a fleet with up to budget disruptions.
func explore(t *testing.T, fleet string, budget int) {
	for _, w := range worldsOf(fleet) {
		e := explorer{t: t, disruptions: disruptions(len(fleet)), seconds: secondsOf(fleet), seen: map[string]bool{}, states: map[wire.RolloutStage]int{}}
		e.visit(w, budget)

		t.Logf("%s, %d disruptions, max_off %d: %d states, %v", fleet, budget, w.Plan.MaxOff, len(e.seen), e.states)
		if e.states[wire.RolloutDone] == 0 || w.Plan.MaxOff < len(fleet) && e.states[wire.RolloutHalted]+e.states[wire.RolloutReturned] == 0 {
			t.Error("the rollout never succeeds, or never fails")
		}
	}
}

func (e *explorer) visit(w *world, budget int) {
	key := w.key(budget)
	onPath, seen := e.seen[key]
	w.assert("the rollout ends or halts, however the hives behave", !onPath || !w.Moving())
	if w.violated != "" {
		e.t.Fatalf("invariant violated: %s\nplan %+v\n%s\n%+v\n%+v", w.violated, w.Plan, strings.Join(e.path, "\n"), w.hives, w.hosts)
	}
	if seen {
		return
	}
	e.states[w.State]++
	if e.seen[key] = false; w.State == wire.RolloutReturned || budget == 0 && !w.Moving() {
		return
	}
	e.seen[key] = true
	next := func(m event, cost int) {
		c := w.clone()
		if m.do(c); cost == 0 {
			c.reconcile(noFault)
		}
		e.path = append(e.path, m.name)
		e.visit(c, budget-cost)
		e.path = e.path[:len(e.path)-1]
	}
	for _, s := range e.seconds {
		next(s, 0)
	}
	if budget > 0 {
		for _, m := range e.disruptions {
			next(m, 1)
		}
	}
	e.seen[key] = false
}

// key identifies a state. It is equal for worlds that differ only in the absolute time, or in
// durations beyond the longest that any rule depends on.
func (w *world) key(budget int) string {
	upTo := func(d, limit Millis) byte { return byte(min(d, limit) / second) }
	flags := func(all ...bool) (b byte) {
		for _, isSet := range all {
			if b <<= 1; isSet {
				b++
			}
		}
		return b
	}
	p := &w.Plan
	k := append(make([]byte, 0, 80), w.State...)
	k = append(k, byte(budget), byte(w.Step), flags(w.Renew, w.Ticking, w.Tally.Seen, w.now > w.Looked, w.Automatic, w.RollbackFailure != ""), upTo(w.Lonely, p.Deadline), upTo(w.Doubt, outageGap))
	for i, h := range w.hives {
		actual := w.hosts[i]
		k = append(append(k, h.Phase...), flags(h.Left != "", actual.manualRev != 0, actual.changeRev != 0, actual.rollbackRev != 0, actual.cancelled, actual.delayed, h.At == actual.revision))
		k = append(k, flags(h.Inherited, actual.inherited, h.Slot, actual.stopped, actual.downFor == 0, actual.downFor == forever, actual.servedWhenSent), byte(actual.condition))
		if h.Left != "" && !h.Inherited {
			continue
		}
		var used Millis
		if h.budgeted() && !h.queued() && (!h.Failed || w.isReverting()) {
			used = p.Deadline
		}
		k = append(k, flags(h.Counts, h.Failed, h.Lapsed, h.Unwell, h.Since != 0, h.Since == w.now, actual.healthy, actual.budgeted), upTo(h.deadlineUsed(w.Driven), used))
	}
	return string(k)
}

func TestExplore_TwoHives(t *testing.T)       { explore(t, "?+", 1) }
func TestExplore_InheritedHives(t *testing.T) { explore(t, "+!", 1) }
func TestExplore_ThreeHives(t *testing.T) {
	tier.Slow(t)
	explore(t, "+?+", 1)
}

func TestFiftyHives_InAnyOrder(t *testing.T) {
	tier.Slow(t)
	const hives = 50
	all := disruptions(hives)
	property.Check(t, func(t *rapid.T) {
		w := newWorld(hives, Plan{
			MaxOff: rapid.IntRange(1, 20).Draw(t, "max_off"), HealthyFor: second, Deadline: 5 * second,
			Steps:     rapid.SampledFrom([][]string{{"100%"}, {"1", "10%", "100%"}, {"30", "50%", "100%"}}).Draw(t, "steps"),
			OnFailure: rapid.SampledFrom([]string{wire.OnFailureHalt, wire.OnFailureReturn}).Draw(t, "on_failure"),
		})
		w.noSince = rapid.Bool().Draw(t, "no since")
		s := simulation{world: w, behaviors: make([]string, hives)}
		for _, i := range rapid.SliceOfN(rapid.IntRange(0, hives-1), 0, 3).Draw(t, "inherited") {
			w.inherit(i)
		}
		for range rapid.IntRange(20, 120).Draw(t, "events") {
			switch hive := rapid.IntRange(0, hives-1); rapid.IntRange(0, 9).Draw(t, "what") {
			case 3, 4:
				rapid.SampledFrom(all).Draw(t, "disruption").do(w)
			case 5:
				s.behaviors[hive.Draw(t, "hive")] = rapid.SampledFrom(behaviors).Draw(t, "behavior")
			case 6:
				w.hosts[hive.Draw(t, "hive")].revision++ // of another agent
			case 7:
				w.advanceTime(Millis(rapid.IntRange(0, 60).Draw(t, "seconds without a pass")) * second)
			default:
				s.run(second)
			}
		}
		for n := 0; w.Moving() && n < 20*hives; n++ {
			s.run(second)
		}
		if w.assert("the rollout ends or halts", !w.Moving()); w.violated != "" {
			t.Fatalf("invariant violated: %s\n%s", w.violated, s.show())
		}
	})
}
