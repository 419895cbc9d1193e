package machine

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/functions/resolve/dns"
	"muster/internal/testing/property"
	"muster/internal/testing/tier"
)

// event is a possible next step of a simulation.
type event struct {
	name string
	do   func()
}

// events returns the events that are possible in the current state.
func (sim *simulation) events() []event {
	all := []event{
		{"100 ms", func() { sim.advance(100 * time.Millisecond) }},
		{"2 s", func() { sim.advance(2 * time.Second) }},
		{"failover", sim.takeOver},
	}
	for _, s := range sim.services {
		add := func(name string, do func()) { all = append(all, event{s.name + " " + name, do}) }
		if s.query != nil && !s.sentAt.IsZero() {
			add("is a b", func() { sim.answer(s, dns.Answer, "a", "b") })
			add("is absent", func() { sim.answer(s, dns.Absent) })
			add("fails to resolve", func() { sim.answer(s, dns.Failure) })
		}
		if s.write != nil {
			add("is stored", func() { sim.store(s, true, true) })
			add("is recorded alone", func() { sim.store(s, true, false) })
			add("is not stored", func() { sim.store(s, false, false) })
		}
		if !s.usesDNS() {
			add("has b", func() { sim.register(s, "b") })
			add("has no b", func() { sim.put(s, "b", &Lease{Ended: true}) })
		}
	}
	return all
}

// runEvents runs n events, each selected by w.choose.
func (sim *simulation) runEvents(n int) {
	for range n {
		all := sim.events()
		e := all[sim.choose(len(all))]
		sim.history = append(sim.history, e.name)
		e.do()
	}
}

// In every order of DNS answers, writes, registrations, takeovers and the passing of time: no
// answer claims more than was observed, a name is queried at most once a second, and the last write
// holds the last observation.
func TestService_InEveryOrder(t *testing.T) { inEveryOrder(t, 3) }

// inEveryOrder tries every sequence of depth events. A single service gets two more.
func inEveryOrder(t *testing.T, depth int) {
	for what, c := range map[string]struct{ ofDNS, ofLeases, events int }{
		"one DNS service":            {1, 0, depth + 2},
		"two services with one name": {2, 0, depth},
		"DNS and leases":             {1, 1, depth},
		"two services with leases":   {0, 2, depth},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			n := forEachPath(func(choose choice) {
				sim := newSimulation(t, choose, c.ofDNS, c.ofLeases)
				sim.advance(takeoverDelay)
				sim.runEvents(c.events)
				sim.settle()
			})
			t.Logf("%d orders", n)
		})
	}
}

func TestService_FiftyInAnyOrder(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	property.Check(t, func(t *rapid.T) {
		sim := newSimulation(t, randomChoice(t), 30, 20)
		sim.runEvents(rapid.IntRange(1, 200).Draw(t, "events"))
		sim.settle()
	})
}
