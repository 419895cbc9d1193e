package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

func TestPlan_FailedChangeIsTriedAgainAfterGrowingPauses(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	now := start
	for i, pause := range []time.Duration{1, 2, 4, 8, 16, 30, 30, 30} {
		pause *= time.Second
		if got := startDue(p, now); got != "a:up" {
			t.Fatalf("try %d: does %q", i+1, got)
		}
		p.FinishChange(Action{"a", wire.Up}, fmt.Sprint("problem ", i), now)
		if r := p.report(now).Agents["a"]; r.State != wire.StateUnknown || r.Error != fmt.Sprint("problem ", i) {
			t.Errorf("after try %d it reports %+v", i+1, r)
		}
		if at := p.NextWakeup(now); !at.Equal(now.Add(pause)) {
			t.Fatalf("after try %d it waits %v, want %v", i+1, at.Sub(now), pause)
		}
		if got := startDue(p, now.Add(pause-1)); got != "" {
			t.Errorf("try %d comes too early", i+2)
		}
		now = now.Add(pause)
	}
	startDue(p, now)
	p.FinishChange(Action{"a", wire.Up}, "", now)
	if got := reports(p); got != "a:up" {
		t.Errorf("once it went well it reports %s", got)
	}
	mustDeclare(t, p, 2, "a:paused")
	startDue(p, now)
	p.FinishChange(Action{"a", wire.Paused}, "no", now)
	if at := p.NextWakeup(now); !at.Equal(now.Add(time.Second)) {
		t.Errorf("the next failure is not a first one: it waits %v", at.Sub(now))
	}
}

// Thousands of agents that go on failing would else have the hive report all the time.
func TestPlan_SameFailureAgainIsNoNews(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	for i, c := range []struct {
		problem string
		news    bool
	}{{"no disk", true}, {"no disk", false}, {"no memory", true}, {"no memory", false}, {"", true}} {
		now := start.Add(time.Duration(i) * maxRetryDelay)
		startDue(p, now)
		if news := p.FinishChange(Action{"a", wire.Up}, c.problem, now); news != c.news {
			t.Errorf("try %d, %q: news %t", i+1, c.problem, news)
		}
	}
}

// For ever is long: the pause neither grows past its limit nor wraps around.
func TestPlan_PauseStaysAtItsLimit(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	now := start
	for range 200 {
		startDue(p, now)
		p.FinishChange(Action{"a", wire.Up}, "no", now)
		if pause := p.NextWakeup(now).Sub(now); pause < time.Second || pause > 30*time.Second {
			t.Fatalf("it waits %v", pause)
		}
		now = p.NextWakeup(now)
	}
}

func TestPlan_SameDeclarationAgainDoesNotHurryARetry(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	startDue(p, start)
	p.FinishChange(Action{"a", wire.Up}, "no", start)
	mustDeclare(t, p, 2, "a:up b:up")
	if got := startDue(p, start); got != "b:up" {
		t.Errorf("does %s", got)
	}
}

func TestPlan_ChangedWishDuringAChange(t *testing.T) {
	for name, c := range map[string]struct {
		wishes  []string // that come while a is brought up
		problem string
		next    string // done right afterwards
		reports string
	}{
		"another one":                        {[]string{"a:paused"}, "", "a:paused", "a:up"},
		"another one, and the old one fails": {[]string{"a:paused"}, "no", "a:paused", "a:unknown"},
		"away and back":                      {[]string{"a:paused", "a:up"}, "", "", "a:up"},
		"away and back, and it fails":        {[]string{"a:paused", "a:up"}, "no", "", "a:unknown!"},
		"destroyed":                          {[]string{"a:destroyed"}, "", "a:destroyed", "a:up"},
		"the same":                           {[]string{"a:up", "a:up"}, "", "", "a:up"},
	} {
		p := newPlan()
		mustDeclare(t, p, 1, "a:up")
		startDue(p, start)
		for i, wish := range c.wishes {
			mustDeclare(t, p, uint64(i+2), wish)
			if got := startDue(p, start.Add(time.Hour)); got != "" {
				t.Errorf("%s: does %s while the first change is under way", name, got)
			}
		}
		p.FinishChange(Action{"a", wire.Up}, c.problem, start)
		if got := reports(p); got != c.reports {
			t.Errorf("%s: reports %s, want %s", name, got, c.reports)
		}
		if got := startDue(p, start); got != c.next {
			t.Errorf("%s: does %q, want %q", name, got, c.next)
		}
	}
}

// A new wish is not made to wait for what went wrong with the old one.
func TestPlan_ChangedWishEndsThePause(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	for range 6 {
		startDue(p, start.Add(time.Hour))
		p.FinishChange(Action{"a", wire.Up}, "no", start)
	}
	mustDeclare(t, p, 2, "a:paused")
	if got := startDue(p, start); got != "a:paused" || reports(p) != "a:unknown" {
		t.Errorf("does %q and reports %s", got, reports(p))
	}
}

func TestPlan_ChangesRunInParallelUpToABound(t *testing.T) {
	p := newPlan()
	var agents []string
	for i := range 3*maxConcurrentChanges + 1 {
		agents = append(agents, fmt.Sprintf("a%02d:up", i))
	}
	mustDeclare(t, p, 1, strings.Join(agents, " "))
	under := p.StartChanges(start)
	if len(under) != maxConcurrentChanges || startDue(p, start) != "" {
		t.Fatalf("%d run at once, want %d", len(under), maxConcurrentChanges)
	}
	for ended := 0; len(under) > 0; ended++ {
		p.FinishChange(under[0].Action, "", start)
		under = append(under[1:], p.StartChanges(start)...)
		if len(under) > maxConcurrentChanges || len(under) < min(maxConcurrentChanges, len(agents)-ended-1) {
			t.Fatalf("%d run at once after %d ended", len(under), ended+1)
		}
	}
	if got := reports(p); got != strings.Join(agents, " ") {
		t.Errorf("reports %s", got)
	}
}

// Those that fail are soon due again, and must not take every turn from those behind them.
func TestPlan_FailingAgentsHoldUpNobody(t *testing.T) {
	p := newPlan()
	var agents []string
	for i := range 3 * maxConcurrentChanges {
		agents = append(agents, fmt.Sprintf("a%02d:up", i))
	}
	mustDeclare(t, p, 1, strings.Join(agents, " "))
	for round := range 6 {
		now := start.Add(time.Duration(round) * maxRetryDelay)
		turn := p.StartChanges(now)
		var names []string
		for _, a := range turn {
			names = append(names, a.Agent+":up")
			p.FinishChange(a.Action, "no", now)
		}
		from := round % 3 * maxConcurrentChanges
		if got, want := strings.Join(names, " "), strings.Join(agents[from:from+maxConcurrentChanges], " "); got != want {
			t.Errorf("round %d: does %s, want %s", round, got, want)
		}
	}
}

// A change that hangs is stopped for another config as for another state.
func TestPlan_StopsAChangeWithAnOldConfig(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up:1")
	startDue(p, start)
	mustDeclare(t, p, 2, "a:up:2")
	if p.CancelStaleChanges(start); len(p.CancelStaleChanges(start.Add(staleChangeGrace))) != 1 {
		t.Error("the change goes on")
	}
}

func TestPlan_ChangesThatHangHoldUpNobodyElse(t *testing.T) {
	p := newPlan()
	var agents []string
	for i := range 2*maxConcurrentChanges + 1 {
		agents = append(agents, fmt.Sprintf("a%02d:up", i))
	}
	mustDeclare(t, p, 1, strings.Join(agents, " "))
	for now := start; len(agents) > 0; now = now.Add(slowChange) {
		n := min(maxConcurrentChanges, len(agents))
		if got, want := startDue(p, now), strings.Join(agents[:n], " "); got != want {
			t.Errorf("after %v it does %q, want %q", now.Sub(start), got, want)
		}
		agents = agents[n:]
		if early := startDue(p, now.Add(slowChange-1)); early != "" {
			t.Errorf("does %s although others have just begun", early)
		}
		if at := p.NextWakeup(now); len(agents) > 0 && !at.Equal(now.Add(slowChange)) {
			t.Errorf("after %v the next ones are due in %v, want %v", now.Sub(start), at.Sub(now), slowChange)
		}
	}
}

// cancelled lists the changes that the plan cancels at now.
func cancelled(p *Plan, now time.Time) string {
	return strings.Trim(fmt.Sprint(p.CancelStaleChanges(now)), "[]")
}

func TestPlan_ChangeIsStoppedSomeTimeAfterAnotherStateIsWanted(t *testing.T) {
	for name, c := range map[string]struct {
		wishes []string // one each 10 s, from an hour on
		stops  time.Duration
	}{
		"the same":                   {[]string{"a:up"}, 0},
		"another one":                {[]string{"a:destroyed"}, staleChangeGrace},
		"one after another":          {[]string{"a:paused", "a:destroyed"}, staleChangeGrace},
		"away and back":              {[]string{"a:paused", "a:up"}, 0},
		"away and back and away":     {[]string{"a:paused", "a:up", "a:paused"}, 2*slowChange + staleChangeGrace},
		"one that cannot be read":    {[]string{"a:banana"}, 0},
		"nothing of it":              {[]string{""}, 0},
		"away, and nothing readable": {[]string{"a:paused", "a:banana"}, 0},
		"away, and it is left out":   {[]string{"a:paused", ""}, 0},
	} {
		p := newPlan()
		mustDeclare(t, p, 1, "a:up")
		startDue(p, start)
		now := start.Add(time.Hour)
		first := now
		for i, wish := range c.wishes {
			mustDeclare(t, p, uint64(i+2), wish)
			if got := cancelled(p, now); got != "" {
				t.Errorf("%s: stops %s at once", name, got)
			}
			now = now.Add(slowChange)
		}
		if c.stops == 0 {
			if got := cancelled(p, first.Add(time.Hour)); got != "" {
				t.Errorf("%s: stops %s", name, got)
			}
			continue
		}
		due := first.Add(c.stops)
		if at := p.NextWakeup(now); !at.Equal(due) {
			t.Errorf("%s: the next is due after %v, want %v", name, at.Sub(first), c.stops)
		}
		if early, got, again := cancelled(p, due.Add(-1)), cancelled(p, due), cancelled(p, due.Add(time.Hour)); early != "" || got != "{a up}" || again != "" {
			t.Errorf("%s: stops %q, %q and %q", name, early, got, again)
		}
		if at := p.NextWakeup(due); !at.IsZero() {
			t.Errorf("%s: once it is stopped, the next is due after %v", name, at.Sub(first))
		}
		p.FinishChange(Action{"a", wire.Up}, "signal: terminated", due)
		if got, want := startDue(p, due), "a:"+string(p.agents["a"].desiredState); got != want || reports(p) != "a:unknown" {
			t.Errorf("%s: then it does %q and reports %s, want %s", name, got, reports(p), want)
		}
	}
}

func TestPlan_ReportsSinceWhenAChangeHangs(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up b:up")
	startDue(p, start)
	p.FinishChange(Action{"b", wire.Up}, "exit status 1", start)
	startDue(p, start.Add(time.Second))
	says := func(after time.Duration, a, b string) {
		t.Helper()
		r := p.report(start.Add(after)).Agents
		if r["a"].Error != a || r["b"].Error != b {
			t.Errorf("after %v it reports %q and %q, want %q and %q", after, r["a"].Error, r["b"].Error, a, b)
		}
	}
	const since = "the command for up has been running since 2026-01-02T03:04:0"
	says(longChange-1, "", "exit status 1")
	says(longChange, since+"5Z", "exit status 1")
	says(time.Hour, since+"5Z", "exit status 1; "+since+"6Z")
	p.FinishChange(Action{"a", wire.Up}, "", start.Add(time.Hour))
	p.FinishChange(Action{"b", wire.Up}, "", start.Add(time.Hour))
	says(time.Hour, "", "")
}
