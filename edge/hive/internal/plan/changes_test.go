package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

func TestPlan_RetriesAFailedChangeWithBackoff(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	now := start
	for i, delay := range []time.Duration{1, 2, 4, 8, 16, 30, 30, 30} {
		delay *= time.Second
		if got := startDue(p, now); got != "a:up" {
			t.Fatalf("attempt %d: starts %q", i+1, got)
		}
		p.FinishChange(Action{"a", wire.Up}, fmt.Sprint("problem ", i), now)
		if r := p.report(now).Agents["a"]; r.State != wire.StateUnknown || r.Error != fmt.Sprint("problem ", i) {
			t.Errorf("after attempt %d: reports %+v", i+1, r)
		}
		if at := p.NextWakeup(now); !at.Equal(now.Add(delay)) {
			t.Fatalf("after attempt %d: backoff %v, want %v", i+1, at.Sub(now), delay)
		}
		if got := startDue(p, now.Add(delay-1)); got != "" {
			t.Errorf("attempt %d starts too early", i+2)
		}
		now = now.Add(delay)
	}
	startDue(p, now)
	p.FinishChange(Action{"a", wire.Up}, "", now)
	if got := reports(p); got != "a:up" {
		t.Errorf("after a success: reports %s", got)
	}
	mustDeclare(t, p, 2, "a:paused")
	startDue(p, now)
	p.FinishChange(Action{"a", wire.Paused}, "no", now)
	if at := p.NextWakeup(now); !at.Equal(now.Add(time.Second)) {
		t.Errorf("a success did not reset the backoff: %v", at.Sub(now))
	}
}

// Otherwise thousands of failing agents would make the hive report continuously.
func TestPlan_RepeatedFailureNeedsNoReport(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	for i, c := range []struct {
		problem     string
		needsReport bool
	}{{"no disk", true}, {"no disk", false}, {"no memory", true}, {"no memory", false}, {"", true}} {
		now := start.Add(time.Duration(i) * maxRetryDelay)
		startDue(p, now)
		if needsReport := p.FinishChange(Action{"a", wire.Up}, c.problem, now); needsReport != c.needsReport {
			t.Errorf("attempt %d, %q: needsReport %t", i+1, c.problem, needsReport)
		}
	}
}

// After many failures, the backoff neither exceeds its limit nor overflows.
func TestPlan_BackoffIsCapped(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	now := start
	for range 200 {
		startDue(p, now)
		p.FinishChange(Action{"a", wire.Up}, "no", now)
		if delay := p.NextWakeup(now).Sub(now); delay < time.Second || delay > 30*time.Second {
			t.Fatalf("backoff %v", delay)
		}
		now = p.NextWakeup(now)
	}
}

func TestPlan_UnchangedAgentKeepsItsBackoff(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	startDue(p, start)
	p.FinishChange(Action{"a", wire.Up}, "no", start)
	mustDeclare(t, p, 2, "a:up b:up")
	if got := startDue(p, start); got != "b:up" {
		t.Errorf("starts %s", got)
	}
}

func TestPlan_NewDesiredStateDuringAChange(t *testing.T) {
	for name, c := range map[string]struct {
		declarations []string // declared while the change to up is in progress
		problem      string
		next         string // the change that starts next
		reports      string
	}{
		"new state":                       {[]string{"a:paused"}, "", "a:paused", "a:up"},
		"new state, and the change fails": {[]string{"a:paused"}, "no", "a:paused", "a:unknown"},
		"reverted":                        {[]string{"a:paused", "a:up"}, "", "", "a:up"},
		"reverted, and the change fails":  {[]string{"a:paused", "a:up"}, "no", "", "a:unknown!"},
		"destroyed":                       {[]string{"a:destroyed"}, "", "a:destroyed", "a:up"},
		"same state":                      {[]string{"a:up", "a:up"}, "", "", "a:up"},
	} {
		p := newPlan()
		mustDeclare(t, p, 1, "a:up")
		startDue(p, start)
		for i, agents := range c.declarations {
			mustDeclare(t, p, uint64(i+2), agents)
			if got := startDue(p, start.Add(time.Hour)); got != "" {
				t.Errorf("%s: starts %s while the first change is in progress", name, got)
			}
		}
		p.FinishChange(Action{"a", wire.Up}, c.problem, start)
		if got := reports(p); got != c.reports {
			t.Errorf("%s: reports %s, want %s", name, got, c.reports)
		}
		if got := startDue(p, start); got != c.next {
			t.Errorf("%s: starts %q, want %q", name, got, c.next)
		}
	}
}

func TestPlan_NewDesiredStateResetsTheBackoff(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	for range 6 {
		startDue(p, start.Add(time.Hour))
		p.FinishChange(Action{"a", wire.Up}, "no", start)
	}
	mustDeclare(t, p, 2, "a:paused")
	if got := startDue(p, start); got != "a:paused" || reports(p) != "a:unknown" {
		t.Errorf("starts %q and reports %s", got, reports(p))
	}
}

func TestPlan_LimitsConcurrentChanges(t *testing.T) {
	p := newPlan()
	var agents []string
	for i := range 3*maxConcurrentChanges + 1 {
		agents = append(agents, fmt.Sprintf("a%02d:up", i))
	}
	mustDeclare(t, p, 1, strings.Join(agents, " "))
	running := p.StartChanges(start)
	if len(running) != maxConcurrentChanges || startDue(p, start) != "" {
		t.Fatalf("%d run at once, want %d", len(running), maxConcurrentChanges)
	}
	for ended := 0; len(running) > 0; ended++ {
		p.FinishChange(running[0].Action, "", start)
		running = append(running[1:], p.StartChanges(start)...)
		if len(running) > maxConcurrentChanges || len(running) < min(maxConcurrentChanges, len(agents)-ended-1) {
			t.Fatalf("%d run at once after %d ended", len(running), ended+1)
		}
	}
	if got := reports(p); got != strings.Join(agents, " ") {
		t.Errorf("reports %s", got)
	}
}

// Failing agents are soon due again, and must not take every slot from the agents after them.
func TestPlan_FailingAgentsDoNotStarveOthers(t *testing.T) {
	p := newPlan()
	var agents []string
	for i := range 3 * maxConcurrentChanges {
		agents = append(agents, fmt.Sprintf("a%02d:up", i))
	}
	mustDeclare(t, p, 1, strings.Join(agents, " "))
	for round := range 6 {
		now := start.Add(time.Duration(round) * maxRetryDelay)
		started := p.StartChanges(now)
		var names []string
		for _, a := range started {
			names = append(names, a.Agent+":up")
			p.FinishChange(a.Action, "no", now)
		}
		from := round % 3 * maxConcurrentChanges
		if got, want := strings.Join(names, " "), strings.Join(agents[from:from+maxConcurrentChanges], " "); got != want {
			t.Errorf("round %d: starts %s, want %s", round, got, want)
		}
	}
}

// A new config cancels a hung change, as a new state does.
func TestPlan_CancelsAChangeWithAnOldConfig(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up:1")
	startDue(p, start)
	mustDeclare(t, p, 2, "a:up:2")
	if p.CancelStaleChanges(start); len(p.CancelStaleChanges(start.Add(staleChangeGrace))) != 1 {
		t.Error("the change is not cancelled")
	}
}

func TestPlan_SlowChangesReleaseTheirSlots(t *testing.T) {
	p := newPlan()
	var agents []string
	for i := range 2*maxConcurrentChanges + 1 {
		agents = append(agents, fmt.Sprintf("a%02d:up", i))
	}
	mustDeclare(t, p, 1, strings.Join(agents, " "))
	for now := start; len(agents) > 0; now = now.Add(slowChange) {
		n := min(maxConcurrentChanges, len(agents))
		if got, want := startDue(p, now), strings.Join(agents[:n], " "); got != want {
			t.Errorf("after %v: starts %q, want %q", now.Sub(start), got, want)
		}
		agents = agents[n:]
		if early := startDue(p, now.Add(slowChange-1)); early != "" {
			t.Errorf("starts %s before a slot is free", early)
		}
		if at := p.NextWakeup(now); len(agents) > 0 && !at.Equal(now.Add(slowChange)) {
			t.Errorf("after %v the next changes are due in %v, want %v", now.Sub(start), at.Sub(now), slowChange)
		}
	}
}

// cancelled lists the changes that the plan cancels at now.
func cancelled(p *Plan, now time.Time) string {
	return strings.Trim(fmt.Sprint(p.CancelStaleChanges(now)), "[]")
}

func TestPlan_CancelsAStaleChangeAfterTheGracePeriod(t *testing.T) {
	for name, c := range map[string]struct {
		declarations []string // declared 10 s apart, starting an hour after the change
		cancelAfter  time.Duration
	}{
		"same state":                   {[]string{"a:up"}, 0},
		"new state":                    {[]string{"a:destroyed"}, staleChangeGrace},
		"two new states":               {[]string{"a:paused", "a:destroyed"}, staleChangeGrace},
		"reverted":                     {[]string{"a:paused", "a:up"}, 0},
		"reverted, then changed again": {[]string{"a:paused", "a:up", "a:paused"}, 2*slowChange + staleChangeGrace},
		"unreadable state":             {[]string{"a:banana"}, 0},
		"undeclared":                   {[]string{""}, 0},
		"new state, then unreadable":   {[]string{"a:paused", "a:banana"}, 0},
		"new state, then undeclared":   {[]string{"a:paused", ""}, 0},
	} {
		p := newPlan()
		mustDeclare(t, p, 1, "a:up")
		startDue(p, start)
		now := start.Add(time.Hour)
		first := now
		for i, agents := range c.declarations {
			mustDeclare(t, p, uint64(i+2), agents)
			if got := cancelled(p, now); got != "" {
				t.Errorf("%s: cancels %s at once", name, got)
			}
			now = now.Add(slowChange)
		}
		if c.cancelAfter == 0 {
			if got := cancelled(p, first.Add(time.Hour)); got != "" {
				t.Errorf("%s: cancels %s", name, got)
			}
			continue
		}
		due := first.Add(c.cancelAfter)
		if at := p.NextWakeup(now); !at.Equal(due) {
			t.Errorf("%s: the next wakeup is after %v, want %v", name, at.Sub(first), c.cancelAfter)
		}
		if early, got, again := cancelled(p, due.Add(-1)), cancelled(p, due), cancelled(p, due.Add(time.Hour)); early != "" || got != "{a up}" || again != "" {
			t.Errorf("%s: cancels %q, %q and %q", name, early, got, again)
		}
		if at := p.NextWakeup(due); !at.IsZero() {
			t.Errorf("%s: after the cancellation, the next wakeup is after %v", name, at.Sub(first))
		}
		p.FinishChange(Action{"a", wire.Up}, "signal: terminated", due)
		if got, want := startDue(p, due), "a:"+string(p.agents["a"].desiredState); got != want || reports(p) != "a:unknown" {
			t.Errorf("%s: then starts %q and reports %s, want %s", name, got, reports(p), want)
		}
	}
}

func TestPlan_ReportsTheStartOfAHungChange(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up b:up")
	startDue(p, start)
	p.FinishChange(Action{"b", wire.Up}, "exit status 1", start)
	startDue(p, start.Add(time.Second))
	expectErrors := func(after time.Duration, a, b string) {
		t.Helper()
		r := p.report(start.Add(after)).Agents
		if r["a"].Error != a || r["b"].Error != b {
			t.Errorf("after %v: reports %q and %q, want %q and %q", after, r["a"].Error, r["b"].Error, a, b)
		}
	}
	const since = "the command for up has been running since 2026-01-02T03:04:0"
	expectErrors(longChange-1, "", "exit status 1")
	expectErrors(longChange, since+"5Z", "exit status 1")
	expectErrors(time.Hour, since+"5Z", "exit status 1; "+since+"6Z")
	p.FinishChange(Action{"a", wire.Up}, "", start.Add(time.Hour))
	p.FinishChange(Action{"b", wire.Up}, "", start.Add(time.Hour))
	expectErrors(time.Hour, "", "")
}
