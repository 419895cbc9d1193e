package machine

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/functions/resolve/dns"
)

// event is a possible next step of a simulation.
type event struct {
	name string
	do   func()
}

// events returns the events that are possible in the current state.
func (w *simulation) events() []event {
	all := []event{
		{"100 ms", func() { w.advance(100 * time.Millisecond) }},
		{"2 s", func() { w.advance(2 * time.Second) }},
		{"another takes over", w.takeOver},
	}
	for _, s := range w.services {
		add := func(name string, do func()) { all = append(all, event{s.name + " " + name, do}) }
		if s.query != nil && !s.sentAt.IsZero() {
			add("is a b", func() { w.answer(s, dns.Answer, "a", "b") })
			add("is absent", func() { w.answer(s, dns.Absent) })
			add("is not known", func() { w.answer(s, dns.Failure) })
		}
		if s.write != nil {
			add("is stored", func() { w.store(s, true, true) })
			add("is recorded alone", func() { w.store(s, true, false) })
			add("is not stored", func() { w.store(s, false, false) })
		}
		if !s.usesDNS() {
			add("has b", func() { w.register(s, "b") })
			add("has no b", func() { w.put(s, "b", &Lease{Ended: true}) })
		}
	}
	return all
}

// runEvents runs n events, each selected by w.choose.
func (w *simulation) runEvents(n int) {
	for range n {
		all := w.events()
		e := all[w.choose(len(all))]
		w.history = append(w.history, e.name)
		e.do()
	}
}

// Whatever the order of DNS answers, writes, registrations, takeovers and the passing of time: no
// answer claims more than was observed, a name is queried at most once a second, and the last write
// holds the last observation.
func TestService_InEveryOrder(t *testing.T) { inEveryOrder(t, 3) }

// inEveryOrder tries every sequence of depth events. A single service gets two more.
func inEveryOrder(t *testing.T, depth int) {
	for what, c := range map[string]struct{ ofDNS, ofLeases, events int }{
		"one of DNS":                {1, 0, depth + 2},
		"two of one name":           {2, 0, depth},
		"one of DNS, one of leases": {1, 1, depth},
		"two of leases":             {0, 2, depth},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			n := forEachPath(func(choose choice) {
				w := newSimulation(t, choose, c.ofDNS, c.ofLeases)
				w.advance(takeoverDelay)
				w.runEvents(c.events)
				w.settle()
			})
			t.Logf("%d orders", n)
		})
	}
}

func TestService_FiftyInAnyOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := newSimulation(t, randomChoice(t), 30, 20)
		w.runEvents(rapid.IntRange(1, 200).Draw(t, "events"))
		w.settle()
	})
}
