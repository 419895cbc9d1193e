package machine

import (
	"strings"
	"testing"

	"pgregory.net/rapid"

	_ "muster/internal/fixedseed"
	"muster/wire"
)

// explorer visits every state of a small world. Each second hives are in sync, off or silent as they like, and a driver looks;
// so many mishaps come anywhere between. Coming back to a state in which the rollout moves means that it may never end.
type explorer struct {
	t       *testing.T
	mishaps []mishap
	seconds []mishap
	seen    map[string]bool // true while it is on the path
	states  map[wire.RolloutStage]int
	path    []string
}

// explore has a letter for each hive: ? for one that does as it likes, + for one that follows its declaration,
// and ! for one that does as it likes and was left unhealthy by an earlier rollout.
func explore(t *testing.T, fleet string, budget int) {
	hives := len(fleet)
	seconds := []mishap{{"", func(w *world) { w.pass(second) }}}
	for i := range hives {
		var longer []mishap
		for _, s := range seconds {
			for name, c := range []Condition{InSync, Off, Silent} {
				longer = append(longer, mishap{s.name + " " + natures[name], func(w *world) { s.do(w); w.set(i, c) }})
				if fleet[i] == '+' {
					break
				}
			}
		}
		seconds = longer
	}
	for _, p := range []Plan{
		{MaxOff: 1, Steps: []string{"100%"}, OnFailure: wire.OnFailureReturn},
		{MaxOff: 2, Steps: []string{"1", "100%"}, OnFailure: wire.OnFailureHalt},
	} {
		p.HealthyFor, p.Deadline = second, 2*second
		e := explorer{t: t, mishaps: mishaps(hives), seconds: seconds, seen: map[string]bool{}, states: map[wire.RolloutStage]int{}}
		w := newWorld(hives, p)
		for i := range hives {
			if fleet[i] == '!' {
				w.inherit(i)
			}
		}
		e.visit(w, budget)
		t.Logf("%s, %d mishaps, max_off %d: %d states, %v", fleet, budget, p.MaxOff, len(e.seen), e.states)
		if e.states[wire.RolloutDone] == 0 || e.states[wire.RolloutHalted]+e.states[wire.RolloutReturned] == 0 {
			t.Error("it never succeeds, or never fails")
		}
	}
}

func (e *explorer) visit(w *world, budget int) {
	key := w.key(budget)
	onPath, seen := e.seen[key]
	w.holds("whatever hives do, it ends or halts", !onPath || !w.Moving())
	if w.broken != "" {
		e.t.Fatalf("not true: %s\nplan %+v\n%s\n%+v\n%+v", w.broken, w.Plan, strings.Join(e.path, "\n"), w.hives, w.hosts)
	}
	if seen {
		return
	}
	e.states[w.State]++
	if e.seen[key] = false; w.State == wire.RolloutReturned || budget == 0 && !w.Moving() {
		return
	}
	e.seen[key] = true
	next := func(m mishap, cost int) {
		c := w.clone()
		if m.do(c); cost == 0 {
			c.look(whole)
		}
		e.path = append(e.path, m.name)
		e.visit(c, budget-cost)
		e.path = e.path[:len(e.path)-1]
	}
	for _, s := range e.seconds {
		next(s, 0)
	}
	if budget > 0 {
		for _, m := range e.mishaps {
			next(m, 1)
		}
	}
	e.seen[key] = false
}

// key is the same for worlds that differ only in what time it is, or in times that are longer than any rule asks.
func (w *world) key(budget int) string {
	upTo := func(d, most Millis) byte { return byte(min(d, most) / second) }
	flags := func(all ...bool) (b byte) {
		for _, is := range all {
			if b <<= 1; is {
				b++
			}
		}
		return b
	}
	p := &w.Plan
	k := append(make([]byte, 0, 80), w.State...)
	k = append(k, byte(budget), byte(w.Step), flags(w.Renew, w.Ticking, w.Tally.Seen, w.now > w.Looked), upTo(w.Lonely, p.Deadline), upTo(w.Doubt, outage))
	for i, h := range w.hives {
		is := w.hosts[i]
		k = append(append(k, h.Phase...), flags(h.Left != "", is.hand != 0, is.forth != 0, is.back != 0, is.calledOff, is.late, h.At == is.revision))
		k = append(k, flags(h.Inherited, is.inherited))
		if h.Left != "" && !h.Inherited {
			continue
		}
		var used, lasts Millis
		switch {
		case h.queued() && w.State != wire.RolloutReturning:
			used, lasts = 2*p.Deadline, p.Deadline
		case h.counted() && (!h.Failed || h.Phase == Back):
			used = p.Deadline
		}
		if is.condition != Off {
			lasts = 0
		}
		k = append(k, flags(h.Counts, h.Failed, h.Lapsed, h.Unwell, h.Since != 0, h.Since == w.now, is.healthy, is.counts),
			byte(is.condition), upTo(h.used(w.Driven), used), upTo(w.now-is.since, lasts))
	}
	return string(k)
}

func TestExplore_TwoHives(t *testing.T)       { explore(t, "??", 0); explore(t, "?+", 2) }
func TestExplore_InheritedHives(t *testing.T) { explore(t, "+!", 2); explore(t, "!+!", 0) }
func TestExplore_ThreeHives(t *testing.T)     { explore(t, "+?+", 1) }

func TestFiftyHives_InAnyOrder(t *testing.T) {
	const hives = 50
	all := mishaps(hives)
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(hives, Plan{
			MaxOff: rapid.IntRange(1, 20).Draw(t, "max_off"), HealthyFor: second, Deadline: 5 * second,
			Steps:     rapid.SampledFrom([][]string{{"100%"}, {"1", "10%", "100%"}, {"30", "50%", "100%"}}).Draw(t, "steps"),
			OnFailure: rapid.SampledFrom([]string{wire.OnFailureHalt, wire.OnFailureReturn}).Draw(t, "on_failure"),
		})
		w.untold = rapid.Bool().Draw(t, "untold")
		s := stage{world: w, natures: make([]string, hives)}
		for _, i := range rapid.SliceOfN(rapid.IntRange(0, hives-1), 0, 3).Draw(t, "inherited") {
			w.inherit(i)
		}
		for range rapid.IntRange(20, 120).Draw(t, "events") {
			switch hive := rapid.IntRange(0, hives-1); rapid.IntRange(0, 9).Draw(t, "what") {
			case 3, 4:
				rapid.SampledFrom(all).Draw(t, "mishap").do(w)
			case 5:
				s.natures[hive.Draw(t, "hive")] = rapid.SampledFrom(natures).Draw(t, "nature")
			case 6:
				w.hosts[hive.Draw(t, "hive")].revision++ // of another agent
			case 7:
				w.pass(Millis(rapid.IntRange(0, 60).Draw(t, "seconds that nobody drives")) * second)
			default:
				s.run(second)
			}
		}
		for n := 0; w.Moving() && n < 20*hives; n++ {
			s.run(second)
		}
		if w.holds("it ends or halts", !w.Moving()); w.broken != "" {
			t.Fatalf("not true: %s\n%s", w.broken, s.show())
		}
	})
}
