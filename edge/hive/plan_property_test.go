package hive

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"muster/wire"
)

// Whatever comes in whatever order: one change of an agent at a time, never more than the bound but for slow ones, always
// to what is wanted now and of what is declared, never in sync while one is under way, stopped only when that has been something else for a while, news exactly when there is something
// else to report, and in the end everything is as wanted.
func TestPlan_Property(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, now := newPlan(), start
		wanted, under := map[string]wire.State{}, []action{}
		since := map[string]time.Time{}   // a change is under way
		another := map[string]time.Time{} // is wanted than it brings
		name := rapid.StringMatching(`[a-l]`)
		state := rapid.SampledFrom(append(wire.States(), "banana"))
		begin := func() {
			for _, a := range under {
				if s := wanted[a.agent]; s == "" || s == a.state {
					delete(another, a.agent)
				} else if another[a.agent].IsZero() {
					another[a.agent] = now
				}
			}
			for _, a := range p.cancelStaleChanges(now) {
				if at := another[a.agent]; !slices.Contains(under, a) || at.IsZero() || now.Sub(at) < staleChangeGrace {
					t.Fatalf("%v is stopped at %v, another state is wanted since %v", a, now, at)
				}
			}
			for _, a := range p.startChanges(now) {
				if slices.ContainsFunc(under, func(b action) bool { return a.agent == b.agent }) {
					t.Fatalf("two changes of %s at once", a.agent)
				}
				if wanted[a.agent] != a.state {
					t.Fatalf("%s is made %s, wanted is %q", a.agent, a.state, wanted[a.agent])
				}
				under, since[a.agent] = append(under, a), now
			}
			fast := 0
			for _, a := range under {
				if now.Sub(since[a.agent]) < slowChange {
					fast++
				}
			}
			for n, a := range p.report(now).Agents {
				if a.State != wire.StateUnknown && slices.ContainsFunc(under, func(b action) bool { return b.agent == n }) {
					t.Fatalf("%s is reported to be %s while it is being changed", n, a.State)
				}
			}
			if fast > maxConcurrentChanges || len(under) != len(p.changing) {
				t.Fatalf("%d changes at once, %d of them slow, the plan says %d", len(under), len(under)-fast, len(p.changing))
			}
		}
		end := func(i int, problem string) {
			before := p.report(now).Agents
			if news := p.finishChange(under[i], problem, now); news == cmp.Equal(before, p.report(now).Agents) {
				t.Fatalf("news is %t, reported was %v, is %v", news, before, p.report(now).Agents)
			}
			delete(another, under[i].agent)
			under = slices.Delete(under, i, i+1)
		}
		for revision := range uint64(rapid.IntRange(1, 40).Draw(t, "events")) {
			switch rapid.IntRange(0, 3).Draw(t, "event") {
			case 0, 1:
				var agents []string
				clear(wanted) // of what is not declared nothing is
				for n, s := range rapid.MapOfN(name, state, 0, 12).Draw(t, "declared") {
					agents = append(agents, n+":"+string(s))
					if wanted[n] = s; !s.Valid() {
						delete(wanted, n)
					}
				}
				mustDeclare(t, p, revision+1, strings.Join(agents, " "))
			case 2:
				if len(under) > 0 {
					end(rapid.IntRange(0, len(under)-1).Draw(t, "which"), rapid.SampledFrom([]string{"", "no"}).Draw(t, "problem"))
				}
			case 3:
				now = now.Add(time.Duration(rapid.IntRange(0, 40000).Draw(t, "ms")) * time.Millisecond)
			}
			begin()
		}
		for range 1000 {
			for len(under) > 0 {
				end(0, "")
			}
			if next := p.nextWakeup(now); next.After(now) {
				now = next
			}
			begin()
			if len(under) == 0 {
				break
			}
		}
		for n, s := range wanted {
			if p.agents[n].state != s || p.agents[n].changeError != "" {
				t.Fatalf("in the end %s is %s (%s), wanted is %s", n, p.agents[n].state, p.agents[n].changeError, s)
			}
		}
	})
}
