package plan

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
		wanted, under := map[string]wire.State{}, []Action{}
		since := map[string]time.Time{}   // a change is under way
		another := map[string]time.Time{} // is wanted than it brings
		name := rapid.StringMatching(`[a-l]`)
		state := rapid.SampledFrom(append(wire.States(), "banana"))
		begin := func() {
			for _, a := range under {
				if s := wanted[a.Agent]; s == "" || s == a.State {
					delete(another, a.Agent)
				} else if another[a.Agent].IsZero() {
					another[a.Agent] = now
				}
			}
			for _, a := range p.CancelStaleChanges(now) {
				if at := another[a.Agent]; !slices.Contains(under, a) || at.IsZero() || now.Sub(at) < staleChangeGrace {
					t.Fatalf("%v is stopped at %v, another state is wanted since %v", a, now, at)
				}
			}
			for _, a := range p.StartChanges(now) {
				if slices.ContainsFunc(under, func(b Action) bool { return a.Agent == b.Agent }) {
					t.Fatalf("two changes of %s at once", a.Agent)
				}
				if wanted[a.Agent] != a.State {
					t.Fatalf("%s is made %s, wanted is %q", a.Agent, a.State, wanted[a.Agent])
				}
				under, since[a.Agent] = append(under, a.Action), now
			}
			fast := 0
			for _, a := range under {
				if now.Sub(since[a.Agent]) < slowChange {
					fast++
				}
			}
			for n, a := range p.report(now).Agents {
				if a.State != wire.StateUnknown && slices.ContainsFunc(under, func(b Action) bool { return b.Agent == n }) {
					t.Fatalf("%s is reported to be %s while it is being changed", n, a.State)
				}
			}
			if fast > maxConcurrentChanges || len(under) != len(p.changing) {
				t.Fatalf("%d changes at once, %d of them slow, the plan says %d", len(under), len(under)-fast, len(p.changing))
			}
		}
		end := func(i int, problem string) {
			before := p.report(now).Agents
			if news := p.FinishChange(under[i], problem, now); news == cmp.Equal(before, p.report(now).Agents) {
				t.Fatalf("news is %t, reported was %v, is %v", news, before, p.report(now).Agents)
			}
			delete(another, under[i].Agent)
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
			if next := p.NextWakeup(now); next.After(now) {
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
