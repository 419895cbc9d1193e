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
	_ "muster/internal/testing/fixedseed"
	"muster/wire"
)

// checkResults maps a letter to a check result: y for passed, n for failed, ? for inconclusive.
var checkResults = map[rune]error{'y': nil, 'n': hook.CheckFailure("ill"), '?': errors.New("silence")}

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

func TestLook_WhatAnswersMakeOfAnAgent(t *testing.T) {
	for letters, want := range map[string]string{
		"": "unknown", "y": "up serves", "nnnnnn": "unknown", "nnnnnnnn": "unknown again", "nnny": "up serves",
		"yn": "unknown", "ynynyn": "unknown", "yny": "up serves", "yn?": "unknown", "ynn": "unknown again", "yn?n": "unknown again",
		"y???": "up serves", "y????": "unknown", "y?????": "unknown", "y?????????y": "up serves",
	} {
		s := newScenario(t)
		s.runChecks(letters)
		line := s.entry()
		got := string(line.State)
		if s.agents["a"].wantRegistered {
			got += " serves"
		}
		if s.applyDue() != "" && s.entry().Restarts == 1 {
			got += " again"
		}
		if got != want || letters != "" && (line.ObservedAt == nil || (line.Error == "") != (line.State == wire.Up)) {
			t.Errorf("%q: %s, want %s; %+v", letters, got, want, line)
		}
	}
}

func TestLook_SlowStartersGetTwiceAsLongEachTime(t *testing.T) {
	s := newScenario(t)
	for _, grace := range []time.Duration{30 * time.Second, time.Minute, 2 * time.Minute} {
		began := s.now
		for !s.runChecks("n") {
		}
		if took := s.now.Sub(began); took < grace+checkInterval || took > grace+3*checkInterval {
			t.Errorf("given up after %v, want two looks after %v", took, grace)
		}
		s.applyDue()
	}
}

func TestLook_AYesLastsThreeRoundsWhereThoseAreLong(t *testing.T) {
	s := &scenario{runnerPlan(), start}
	var agents strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&agents, "a%04d:up ", i)
	}
	mustDeclare(t, s.Plan, 1, agents.String())
	for s.applyDue() != "" {
	}
	for range 2 * 5000 / MaxConcurrentChecks {
		turn, _, _ := s.DueChecks(s.now)
		s.now = s.now.Add(slowCheck / 2)
		for _, a := range turn {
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

func TestEnd_PausesGrowUntilItRunsForAMinute(t *testing.T) {
	s := newScenario(t)
	for i, pause := range []time.Duration{1, 2, 4, 8, 16, 30, 30, 1, 2} {
		ran := stableUptime - 1
		if i == 7 {
			ran = stableUptime
		}
		s.ProcessExited("a", "exit status 3: no port", ran, s.now)
		if got := s.NextWakeup(s.now).Sub(s.now); got != pause*time.Second {
			t.Fatalf("end %d: it waits %v, want %d s", i+1, got, pause)
		}
		s.now = s.NextWakeup(s.now)
		s.applyDue()
		if l := s.entry(); l.State != wire.StateUnknown || l.Error != "exit status 3: no port" || l.Restarts != i+1 || !l.Since.Equal(start) {
			t.Fatalf("end %d: %+v %+v", i+1, l, l.Observed)
		}
	}
	s.ProcessExited("a", "again", 0, s.now)
	if s.declareWeb(t, "up", `"n":2`); s.applyDue() != "a:up" || s.entry().Restarts != 0 || s.entry().Error != "" {
		t.Errorf("a new wish waits for the pause, or has the old one's past: %+v", s.entry())
	}
}

func TestBackend_GoesWithItsProcessAtOnce(t *testing.T) {
	for wish, serves := range map[[2]string]bool{{"paused", `"n":1`}: false, {"up", `"n":2`}: false, {"up", `"n":1,"check":{}`}: true} {
		s := newScenario(t)
		s.runChecks("y")
		s.declareWeb(t, wish[0], wish[1])
		if s.findPrograms(""); s.agents["a"].wantRegistered != serves {
			t.Errorf("%v: serves is %t", wish, !serves)
		}
	}
}

func TestSince_OfAHiveThatDoesNotLook(t *testing.T) {
	p, later := reconciled(t, "a:up:1 b:up"), start.Add(time.Hour)
	mustDeclare(t, p, 2, "a:up:2 b:up")
	p.FinishChange(p.StartChanges(later)[0].Action, "", later)
	if r := p.report(later.Add(time.Hour)).Agents; !r["a"].Since.Equal(later) || !r["b"].Since.Equal(start) || r["a"].ObservedAt != nil {
		t.Errorf("%+v, %+v", r["a"].Observed, r["b"].Observed)
	}
}

// Whatever comes in whatever order: one look at a time for an agent and eight quick ones in all, no state is reported without a recent yes from a
// look that began after its last change or end, only what runs is a backend, and in the end all is as declared.
func TestLook_Property(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p, now := runnerPlan(), start
		var changes []Action
		var looks []string
		began, counts, yes := map[string]time.Time{}, map[string]bool{}, map[string]time.Time{}
		forget := func(name string) { delete(counts, name); delete(yes, name) }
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
			turn, _, _ := p.DueChecks(now)
			for _, c := range turn {
				a := p.agents[c.Agent]
				if slices.Contains(looks, a.name) || a.change != nil {
					t.Fatalf("%s is looked at twice, or while it changes", a.name)
				}
				looks, began[a.name], counts[a.name] = append(looks, a.name), now, true
			}
			if quick := slices.DeleteFunc(slices.Clone(looks), func(n string) bool { return now.Sub(began[n]) >= slowCheck }); len(quick) > MaxConcurrentChecks {
				t.Fatalf("at once: %v", quick)
			}
			for name, line := range p.report(now).Agents {
				if line.State != wire.StateUnknown && now.Sub(yes[name]) > 3*checkInterval+CheckTimeout {
					t.Fatalf("%s is %s by a yes of %v at %v", name, line.State, yes[name], now)
				}
				if a := p.agents[name]; a.wantRegistered && (!a.running || a.desiredState != "" && a.desiredState != wire.Up) {
					t.Fatalf("%s serves: %+v", name, a)
				}
			}
		}
		done := func(i int, problem string) {
			p.SetProcessInfo(changes[i].Agent, problem == "" && changes[i].State == wire.Up, true)
			p.FinishChange(changes[i], problem, now)
			changes = slices.Delete(changes, i, i+1)
		}
		saw := func(i int, letter rune) {
			if p.FinishCheck(looks[i], checkResults[letter], now); letter == 'y' && counts[looks[i]] {
				yes[looks[i]] = now
			}
			looks = slices.Delete(looks, i, i+1)
		}
		wishes := map[int]string{}
		for range 150 {
			switch event, i := rapid.IntRange(0, 7).Draw(t, "event"), rapid.IntRange(0, 11).Draw(t, "which"); {
			case event == 0:
				wishes[i] = rapid.SampledFrom([]string{"up:1", "up:2", "paused:1", "destroyed:1", "banana:1"}).Draw(t, "wish")
				agents := ""
				for n, w := range wishes {
					agents += fmt.Sprintf(`a%d:%s,"command":["web"],"service":{"name":"web","address":"w:80"} `, n, w)
				}
				mustDeclare(t, p, p.revision+1, agents)
			case event <= 2 && len(changes) > 0:
				done(i%len(changes), rapid.SampledFrom([]string{"", "", "no"}).Draw(t, "problem"))
			case event <= 5 && len(looks) > 0:
				saw(i%len(looks), rapid.SampledFrom([]rune("yn?")).Draw(t, "answer"))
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
			for len(looks) > 0 {
				saw(0, 'y')
			}
		}
		confirm()
		for name, line := range p.report(now).Agents {
			if a := p.agents[name]; a.desiredState != "" && (line.State != a.desiredState || line.Error != "" || a.wantRegistered != (a.desiredState == wire.Up)) {
				t.Fatalf("in the end %s is %+v: %+v", name, line, a)
			}
		}
	})
}
