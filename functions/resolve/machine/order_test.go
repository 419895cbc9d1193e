package machine

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/functions/resolve/dns"
)

// event is something that may happen next in a world.
type event struct {
	what string
	do   func()
}

// events are those that can happen now.
func (w *world) events() []event {
	all := []event{
		{"100 ms", func() { w.pass(100 * time.Millisecond) }},
		{"2 s", func() { w.pass(2 * time.Second) }},
		{"another takes over", w.takeOver},
	}
	for _, s := range w.services {
		add := func(what string, do func()) { all = append(all, event{s.name + " " + what, do}) }
		if s.ask != nil && !s.out.IsZero() {
			add("is a b", func() { w.answer(s, dns.Answer, "a", "b") })
			add("is absent", func() { w.answer(s, dns.Absent) })
			add("is not known", func() { w.answer(s, dns.Failure) })
		}
		if s.write != nil {
			add("is stored", func() { w.store(s, true, true) })
			add("is recorded alone", func() { w.store(s, true, false) })
			add("is not stored", func() { w.store(s, false, false) })
		}
		if !s.ofDNS() {
			add("has b", func() { w.register(s, "b") })
			add("has no b", func() { w.put(s, "b", &Lease{Ended: true}) })
		}
	}
	return all
}

// happen lets so many things happen, one after another.
func (w *world) happen(n int) {
	for range n {
		all := w.events()
		e := all[w.choose(len(all))]
		w.story = append(w.story, e.what)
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
			n := every(func(choose choice) {
				w := newWorld(t, choose, c.ofDNS, c.ofLeases)
				w.pass(firstPause)
				w.happen(c.events)
				w.calm()
			})
			t.Logf("%d orders", n)
		})
	}
}

func TestService_FiftyInAnyOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t, drawn(t), 30, 20)
		w.happen(rapid.IntRange(1, 200).Draw(t, "events"))
		w.calm()
	})
}
