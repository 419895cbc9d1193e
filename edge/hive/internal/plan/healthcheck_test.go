package plan

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/edge/hook"
	"muster/internal/testing/property"
	"muster/internal/testing/tier"
	"muster/wire"
)

// checkResults maps a letter to a check result: y for passed, n for failed, ? for inconclusive.
var checkResults = map[rune]error{'y': nil, 'n': hook.CheckFailure("unhealthy"), '?': errors.New("timeout")}

// scenario is a plan that uses the runner and has one agent, "a", together with a fake clock.
type scenario struct {
	*Plan
	now time.Time
}

func newScenario(t *testing.T) *scenario {
	s := &scenario{runnerPlan(), start}
	s.declareWeb(t, "up", `"n":1`)
	s.applyDue()
	return s
}

// declareWeb declares the agent as a backend of the service "web", with an additional JSON field.
func (s *scenario) declareWeb(t *testing.T, state, field string) {
	record := `{"agents":{"a":{"state":"` + state + `","config":{"command":["web"],"service":{"name":"web","address":"w:80"},` + field + `}}}}`
	if err := s.SetDeclaration(s.revision+1, []byte(record), start); err != nil {
		t.Fatal(err)
	}
}

// findPrograms completes the lookups that are due, with a problem or "".
func (s *scenario) findPrograms(problem string) {
	for _, a := range s.sorted {
		if a.lookupOnly && a.fetchDue(s.now) && a.change == nil {
			a.fetching = a.desiredConfig
			s.FinishFetch(a.name, problem, s.now)
		}
	}
}

// applyDue completes the changes that are due, and lists them as "agent:state".
func (s *scenario) applyDue() (applied string) {
	s.findPrograms("")
	for _, a := range s.StartChanges(s.now) {
		s.SetProcessInfo(a.Agent, a.State == wire.Up, true)
		s.FinishChange(a.Action, "", s.now)
		applied += " " + a.Agent + ":" + string(a.State)
	}
	return strings.TrimSpace(applied)
}

// runChecks completes one health check per letter (see checkResults), at the regular interval.
func (s *scenario) runChecks(letters string) (reapply bool) {
	for _, letter := range letters {
		a := s.checkQueue[0]
		s.now = slices.MaxFunc([]time.Time{a.checkDue, a.checkedAt.Add(checkInterval + checkInterval/20)}, time.Time.Compare)
		s.DueChecks(s.now)
		if reapply = s.FinishCheck("a", checkResults[letter], s.now); a.wantRegistered {
			s.LeaseConfirmed(a.name, true, s.now)
		}
	}
	return reapply
}

// entry returns the agent's entry in the report.
func (s *scenario) entry() wire.ReportAgent { return s.report(s.now).Agents["a"] }

func TestCheck_ResultsDecideStateRegistrationAndRestart(t *testing.T) {
	for letters, want := range map[string]string{
		"": "unknown", "y": "up registered", "nnnnnn": "unknown", "nnnnnnnn": "unknown restarted", "nnny": "up registered",
		"yn": "unknown", "ynynyn": "unknown", "yny": "up registered", "yn?": "unknown", "ynn": "unknown restarted", "yn?n": "unknown restarted",
		"y???": "up registered", "y????": "unknown", "y?????": "unknown", "y?????????y": "up registered",
	} {
		s := newScenario(t)
		s.runChecks(letters)
		entry := s.entry()
		got := string(entry.State)
		if s.agents["a"].wantRegistered {
			got += " registered"
		}
		if s.applyDue() != "" && s.entry().Restarts == 1 {
			got += " restarted"
		}
		if got != want || letters != "" && (entry.ObservedAt == nil || (entry.Error == "") != (entry.State == wire.Up)) {
			t.Errorf("%q: %s, want %s; %+v", letters, got, want, entry)
		}
	}
}

func TestCheck_StartupGraceDoublesWithEachRestart(t *testing.T) {
	s := newScenario(t)
	for _, grace := range []time.Duration{30 * time.Second, time.Minute, 2 * time.Minute} {
		began := s.now
		for !s.runChecks("n") {
		}
		if took := s.now.Sub(began); took < grace+checkInterval || took > grace+3*checkInterval {
			t.Errorf("restarted after %v, want two checks after %v", took, grace)
		}
		s.applyDue()
	}
}

func TestCheck_PassStaysValidForThreeSlowRounds(t *testing.T) {
	tier.Slow(t)
	s := &scenario{runnerPlan(), start}
	var agents strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&agents, "a%04d:up ", i)
	}
	mustDeclare(t, s.Plan, 1, agents.String())
	for s.applyDue() != "" {
	}
	for range 2 * 5000 / MaxConcurrentChecks {
		due, _, _ := s.DueChecks(s.now)
		s.now = s.now.Add(slowCheck / 2)
		for _, a := range due {
			s.FinishCheck(a.Agent, nil, s.now)
		}
	}
	up := 0
	for _, a := range s.report(s.now).Agents {
		if a.State == wire.Up && a.Since != nil {
			up++
		}
	}
	if up != 5000 {
		t.Errorf("%d agents are reported as up, want 5000", up)
	}
}

func TestExit_BackoffGrowsUntilTheProcessIsStable(t *testing.T) {
	s := newScenario(t)
	for i, delay := range []time.Duration{1, 2, 4, 8, 16, 30, 30, 1, 2} {
		ran := stableUptime - 1
		if i == 7 {
			ran = stableUptime
		}
		s.ProcessExited("a", "exit status 3: no port", ran, s.now)
		if got := s.NextWakeup(s.now).Sub(s.now); got != delay*time.Second {
			t.Fatalf("exit %d: backoff %v, want %d s", i+1, got, delay)
		}
		s.now = s.NextWakeup(s.now)
		s.applyDue()
		if l := s.entry(); l.State != wire.StateUnknown || l.Error != "exit status 3: no port" || l.Restarts != i+1 || !l.Since.Equal(start) {
			t.Fatalf("exit %d: %+v %+v", i+1, l, l.Observed)
		}
	}
	s.ProcessExited("a", "again", 0, s.now)
	if s.declareWeb(t, "up", `"n":2`); s.applyDue() != "a:up" || s.entry().Restarts != 0 || s.entry().Error != "" {
		t.Errorf("a new config inherits the backoff, restarts or error of the old one: %+v", s.entry())
	}
}

func TestBackend_IsDeregisteredOnceItsProcessMustStop(t *testing.T) {
	for desired, registered := range map[[2]string]bool{{"paused", `"n":1`}: false, {"up", `"n":2`}: false, {"up", `"n":1,"check":{}`}: true} {
		s := newScenario(t)
		s.runChecks("y")
		s.declareWeb(t, desired[0], desired[1])
		if s.findPrograms(""); s.agents["a"].wantRegistered != registered {
			t.Errorf("%v: registered is %t", desired, !registered)
		}
	}
}

func TestSince_WithoutHealthChecks(t *testing.T) {
	p, later := reconciled(t, "a:up:1 b:up"), start.Add(time.Hour)
	mustDeclare(t, p, 2, "a:up:2 b:up")
	p.FinishChange(p.StartChanges(later)[0].Action, "", later)
	if r := p.report(later.Add(time.Hour)).Agents; !r["a"].Since.Equal(later) || !r["b"].Since.Equal(start) || r["a"].ObservedAt != nil {
		t.Errorf("%+v, %+v", r["a"].Observed, r["b"].Observed)
	}
}

// For any sequence of events: an agent has one check at a time; at most MaxConcurrentChecks checks
// hold a slot; a known state is reported only on a recent passed check that began after the last
// change or exit; only running agents are registered; and all agents converge.
func TestCheck_Property(t *testing.T) {
	tier.Slow(t)
	property.Check(t, func(t *rapid.T) {
		p, now := runnerPlan(), start
		var changes []Action
		var checks []string
		began, counts, passedAt := map[string]time.Time{}, map[string]bool{}, map[string]time.Time{}
		forget := func(name string) { delete(counts, name); delete(passedAt, name) }
		confirm := func() {
			for _, u := range p.TakeLeaseUpdates() {
				p.LeaseConfirmed(u.Agent, u.Register, now)
			}
		}
		step := func() {
			confirm()
			(&scenario{p, now}).findPrograms("")
			for _, a := range p.StartChanges(now) {
				changes = append(changes, a.Action)
				forget(a.Agent)
			}
			due, _, _ := p.DueChecks(now)
			for _, c := range due {
				a := p.agents[c.Agent]
				if slices.Contains(checks, a.name) || a.change != nil {
					t.Fatalf("%s has two checks at once, or a check during a change", a.name)
				}
				checks, began[a.name], counts[a.name] = append(checks, a.name), now, true
			}
			if quick := slices.DeleteFunc(slices.Clone(checks), func(n string) bool { return now.Sub(began[n]) >= slowCheck }); len(quick) > MaxConcurrentChecks {
				t.Fatalf("too many concurrent checks: %v", quick)
			}
			for name, entry := range p.report(now).Agents {
				if entry.State != wire.StateUnknown && now.Sub(passedAt[name]) > 3*checkInterval+CheckTimeout {
					t.Fatalf("%s is %s on a check that passed at %v, at %v", name, entry.State, passedAt[name], now)
				}
				if a := p.agents[name]; a.wantRegistered && (!a.running || a.desiredState != "" && a.desiredState != wire.Up) {
					t.Fatalf("%s is registered: %+v", name, a)
				}
			}
		}
		done := func(i int, problem string) {
			p.SetProcessInfo(changes[i].Agent, problem == "" && changes[i].State == wire.Up, true)
			p.FinishChange(changes[i], problem, now)
			changes = slices.Delete(changes, i, i+1)
		}
		finishCheck := func(i int, letter rune) {
			if p.FinishCheck(checks[i], checkResults[letter], now); letter == 'y' && counts[checks[i]] {
				passedAt[checks[i]] = now
			}
			checks = slices.Delete(checks, i, i+1)
		}
		desired := map[int]string{}
		for range 150 {
			switch event, i := rapid.IntRange(0, 7).Draw(t, "event"), rapid.IntRange(0, 11).Draw(t, "which"); {
			case event == 0:
				desired[i] = rapid.SampledFrom([]string{"up:1", "up:2", "paused:1", "destroyed:1", "banana:1"}).Draw(t, "state")
				agents := ""
				for n, w := range desired {
					agents += fmt.Sprintf(`a%d:%s,"command":["web"],"service":{"name":"web","address":"w:80"} `, n, w)
				}
				mustDeclare(t, p, p.revision+1, agents)
			case event <= 2 && len(changes) > 0:
				done(i%len(changes), rapid.SampledFrom([]string{"", "", "no"}).Draw(t, "problem"))
			case event <= 5 && len(checks) > 0:
				finishCheck(i%len(checks), rapid.SampledFrom([]rune("yn?")).Draw(t, "result"))
			case event == 6 && i < len(p.sorted) && p.sorted[i].running && p.sorted[i].change == nil:
				p.ProcessExited(p.sorted[i].name, "ended", 0, now)
				forget(p.sorted[i].name)
			default:
				now = now.Add(time.Duration(i*i) * 200 * time.Millisecond)
			}
			step()
		}
		for range 20 {
			now = now.Add(3 * time.Second)
			for step(); len(changes) > 0; {
				done(0, "")
			}
			for len(checks) > 0 {
				finishCheck(0, 'y')
			}
		}
		confirm()
		for name, entry := range p.report(now).Agents {
			if a := p.agents[name]; a.desiredState != "" && (entry.State != a.desiredState || entry.Error != "" || a.wantRegistered != (a.desiredState == wire.Up)) {
				t.Fatalf("%s converged to %+v: %+v", name, entry, a)
			}
		}
	})
}
