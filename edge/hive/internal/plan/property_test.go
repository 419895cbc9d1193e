package plan

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"muster/internal/testing/property"
	"muster/wire"
)

// For any sequence of events: an agent has one change at a time; at most maxConcurrentChanges
// changes hold a slot; a change applies the current desired state of a declared agent; a changing
// agent is reported as unknown; a change is cancelled only after the grace period; a report is
// requested exactly when it would differ; and all agents converge.
func TestPlan_Property(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		p, now := newPlan(), start
		desired, running := map[string]wire.State{}, []Action{}
		since := map[string]time.Time{}      // when each running change started
		staleSince := map[string]time.Time{} // since when its state differs from the desired one
		name := rapid.StringMatching(`[a-l]`)
		state := rapid.SampledFrom(append(wire.States(), "banana"))
		begin := func() {
			for _, a := range running {
				if s := desired[a.Agent]; s == "" || s == a.State {
					delete(staleSince, a.Agent)
				} else if staleSince[a.Agent].IsZero() {
					staleSince[a.Agent] = now
				}
			}
			for _, a := range p.CancelStaleChanges(now) {
				if at := staleSince[a.Agent]; !slices.Contains(running, a) || at.IsZero() || now.Sub(at) < staleChangeGrace {
					t.Fatalf("%v is cancelled at %v, but is stale only since %v", a, now, at)
				}
			}
			for _, a := range p.StartChanges(now) {
				if slices.ContainsFunc(running, func(b Action) bool { return a.Agent == b.Agent }) {
					t.Fatalf("two changes of %s at once", a.Agent)
				}
				if desired[a.Agent] != a.State {
					t.Fatalf("%s is changed to %s, want %q", a.Agent, a.State, desired[a.Agent])
				}
				running, since[a.Agent] = append(running, a.Action), now
			}
			fast := 0
			for _, a := range running {
				if now.Sub(since[a.Agent]) < slowChange {
					fast++
				}
			}
			for n, a := range p.report(now).Agents {
				if a.State != wire.StateUnknown && slices.ContainsFunc(running, func(b Action) bool { return b.Agent == n }) {
					t.Fatalf("%s is reported to be %s while it is being changed", n, a.State)
				}
			}
			if fast > maxConcurrentChanges || len(running) != len(p.changing) {
				t.Fatalf("%d changes at once, %d of them slow, the plan says %d", len(running), len(running)-fast, len(p.changing))
			}
		}
		end := func(i int, problem string) {
			before := p.report(now).Agents
			if needsReport := p.FinishChange(running[i], problem, now); needsReport == cmp.Equal(before, p.report(now).Agents) {
				t.Fatalf("needsReport is %t; the report was %v and is %v", needsReport, before, p.report(now).Agents)
			}
			delete(staleSince, running[i].Agent)
			running = slices.Delete(running, i, i+1)
		}
		for revision := range uint64(rapid.IntRange(1, 40).Draw(t, "events")) {
			switch rapid.IntRange(0, 3).Draw(t, "event") {
			case 0, 1:
				var agents []string
				clear(desired) // undeclared agents have no desired state
				for n, s := range rapid.MapOfN(name, state, 0, 12).Draw(t, "declared") {
					agents = append(agents, n+":"+string(s))
					if desired[n] = s; !s.Valid() {
						delete(desired, n)
					}
				}
				mustDeclare(t, p, revision+1, strings.Join(agents, " "))
			case 2:
				if len(running) > 0 {
					end(rapid.IntRange(0, len(running)-1).Draw(t, "which"), rapid.SampledFrom([]string{"", "no"}).Draw(t, "problem"))
				}
			case 3:
				now = now.Add(time.Duration(rapid.IntRange(0, 40000).Draw(t, "ms")) * time.Millisecond)
			}
			begin()
		}
		for range 1000 {
			for len(running) > 0 {
				end(0, "")
			}
			if next := p.NextWakeup(now); next.After(now) {
				now = next
			}
			begin()
			if len(running) == 0 {
				break
			}
		}
		for n, s := range desired {
			if p.agents[n].state != s || p.agents[n].changeError != "" {
				t.Fatalf("%s converged to %s (%s), want %s", n, p.agents[n].state, p.agents[n].changeError, s)
			}
		}
	})
}
