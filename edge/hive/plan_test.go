package hive

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

func TestPlan_NothingIsKnownSoNothingIsDone(t *testing.T) {
	p := newPlan()
	if got := startDue(p, start); got != "" || !p.nextWakeup(start).IsZero() {
		t.Errorf("a plan that has seen nothing does %q, next at %v", got, p.nextWakeup(start))
	}
	want := wire.Report{WantedRevision: 0, ReportedAt: start, Agents: map[string]wire.ReportAgent{}}
	if d := cmp.Diff(want, p.report(start.In(time.FixedZone("far", 3600)))); d != "" {
		t.Errorf("want -, got +\n%s", d)
	}
}

func TestPlan_CarriesOutADeclaration(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 7, "b:paused a:up c:destroyed")
	if got := reports(p); got != "a:unknown b:unknown c:unknown" {
		t.Errorf("before anything is done it reports %s", got)
	}
	if got := startDue(p, start); got != "a:up b:paused c:destroyed" {
		t.Errorf("does %s", got)
	}
	if got := startDue(p, start); got != "" {
		t.Errorf("does %s a second time", got)
	}
	for _, a := range []action{{"a", wire.Up}, {"b", wire.Paused}, {"c", wire.Destroyed}} {
		p.finishChange(a, "", start)
	}
	if got := reports(p); got != "a:up b:paused c:destroyed" || p.report(start).WantedRevision != 7 {
		t.Errorf("reports %s of revision %d", got, p.report(start).WantedRevision)
	}
	if got := startDue(p, start.Add(time.Hour)); got != "" || !p.nextWakeup(start.Add(time.Hour)).IsZero() {
		t.Errorf("an hour later it does %q", got)
	}
}

func TestPlan_DoesOnlyWhatChanged(t *testing.T) {
	p := reconciled(t, "a:up b:up c:up")
	mustDeclare(t, p, 2, "a:up b:paused c:up d:offline")
	if got := startDue(p, start); got != "b:paused d:offline" {
		t.Errorf("does %s", got)
	}
}

// What cannot be read, is missing, or is out of sight changes nothing at all.
func TestPlan_NeverActsOnSilence(t *testing.T) {
	unreadable := map[string]string{
		"nothing": "", "array": "[]", "words": "up", "cut short": `{"agents":{"a":{"state":"paused"}`,
		"agents is an array": `{"agents":[]}`, "agents twice": `{"agents":{"a":{"state":"paused"}},"agents":{}}`,
		"an agent twice": `{"agents":{"a":{"state":"paused"},"a":{"state":"up"}}}`, "trailing": `{"agents":{}}{}`,
		"broken UTF-8":   "{\"agents\":{\"a\":{\"state\":\"paused\"}},\"x\":\"\xff\"}",
		"agents is null": `{"agents":null}`,
	}
	for _, first := range []bool{true, false} {
		p, want := newPlan(), ""
		if !first {
			p, want = reconciled(t, "a:up b:paused"), "a:up b:paused"
		}
		config := Config{Name: "h", Log: slog.New(slog.DiscardHandler)}
		check := func(what string) {
			t.Helper()
			if got := startDue(p, start.Add(time.Hour)); got != "" {
				t.Errorf("%s makes it do %s", what, got)
			}
			if got := reports(p); got != want || p.revision > 1 {
				t.Errorf("after %s it reports %q of revision %d, want %q", what, got, p.revision, want)
			}
		}
		for name, record := range unreadable {
			if err := p.setDeclaration(9, []byte(record)); err == nil {
				t.Errorf("%s: no error", name)
			}
			config.applyUpdate(p, runtime.Observation{Revision: store.Revision{Key: "h", Revision: 9, Value: []byte(record)}})
			check(name)
		}
		config.applyUpdate(p, runtime.Observation{Blind: errors.New("not connected")})
		check("a blind watch")
		config.applyUpdate(p, runtime.Observation{Revision: store.Revision{Key: "h"}})
		check("no declaration")
		config.applyUpdate(p, runtime.Observation{Revision: store.Revision{Key: "h", Revision: 9, Marker: true}})
		check("a deleted declaration")
	}
}

func TestPlan_WhatIsLeftOutStays(t *testing.T) {
	for _, record := range []string{`{}`, `{"agents":{}}`, `{"agents":{"b":{"state":"paused"}}}`} {
		p := reconciled(t, "a:up b:paused")
		if err := p.setDeclaration(2, []byte(record)); err != nil {
			t.Fatal(err)
		}
		if got := startDue(p, start); got != "" || reports(p) != "a:up b:paused" {
			t.Errorf("%s makes it do %q and report %s", record, got, reports(p))
		}
	}
}

// Members that others keep in the record are theirs, even if they are there twice. So it is for the function declare.
func TestPlan_UnknownMembersAreNobodysMatter(t *testing.T) {
	p := reconciled(t, "a:up")
	if err := p.setDeclaration(2, []byte(`{"x":1,"x":2,"agents":{"a":{"y":{"z":1,"z":2},"y":3,"state":"paused"}},"x":{"a":1,"a":2}}`)); err != nil {
		t.Fatal(err)
	}
	if got := startDue(p, start); got != "a:paused" {
		t.Errorf("does %q", got)
	}
}

func TestPlan_AgentWithAnUnreadableStateIsLeftAlone(t *testing.T) {
	for _, value := range []string{`{"state":"banana"}`, `{}`, `7`, `null`, `{"state":7}`, `{"State":"paused"}`, `{"state":"unknown"}`, `{"state":"paused","state":"paused"}`} {
		p := reconciled(t, "a:up b:up")
		if err := p.setDeclaration(2, []byte(`{"agents":{"a":`+value+`,"b":{"state":"paused"},"c":`+value+`}}`)); err != nil {
			t.Fatal(err)
		}
		if got := startDue(p, start); got != "b:paused" {
			t.Errorf("%s: does %s", value, got)
		}
		if got := reports(p); got != "a:up! b:unknown c:unknown!" {
			t.Errorf("%s: reports %s", value, got)
		}
		mustDeclare(t, p, 3, "a:up b:paused c:up")
		if got := startDue(p, start); got != "c:up" || reports(p) != "a:up b:unknown c:unknown" {
			t.Errorf("%s: once it is mended it does %s and reports %s", value, got, reports(p))
		}
	}
}

func TestPlan_UnreadableStateDuringAChange(t *testing.T) {
	for _, problem := range []string{"", "exit status 1"} {
		p := newPlan()
		mustDeclare(t, p, 1, "a:up")
		startDue(p, start)
		if err := p.setDeclaration(2, []byte(`{"agents":{"a":{"state":"banana"}}}`)); err != nil {
			t.Fatal(err)
		}
		p.finishChange(action{"a", wire.Up}, problem, start)
		want := "a:up!"
		if problem != "" {
			want = "a:unknown!"
		}
		if got := reports(p); got != want {
			t.Errorf("problem %q: reports %s, want %s", problem, got, want)
		}
		if got := startDue(p, start.Add(time.Hour)); got != "" {
			t.Errorf("problem %q: does %s", problem, got)
		}
	}
}

func TestPlan_FailedChangeIsTriedAgainAfterGrowingPauses(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	now := start
	for i, pause := range []time.Duration{1, 2, 4, 8, 16, 30, 30, 30} {
		pause *= time.Second
		if got := startDue(p, now); got != "a:up" {
			t.Fatalf("try %d: does %q", i+1, got)
		}
		p.finishChange(action{"a", wire.Up}, fmt.Sprint("problem ", i), now)
		if r := p.report(now).Agents["a"]; r.State != wire.StateUnknown || r.Error != fmt.Sprint("problem ", i) {
			t.Errorf("after try %d it reports %+v", i+1, r)
		}
		if at := p.nextWakeup(now); !at.Equal(now.Add(pause)) {
			t.Fatalf("after try %d it waits %v, want %v", i+1, at.Sub(now), pause)
		}
		if got := startDue(p, now.Add(pause-1)); got != "" {
			t.Errorf("try %d comes too early", i+2)
		}
		now = now.Add(pause)
	}
	startDue(p, now)
	p.finishChange(action{"a", wire.Up}, "", now)
	if got := reports(p); got != "a:up" {
		t.Errorf("once it went well it reports %s", got)
	}
	mustDeclare(t, p, 2, "a:paused")
	startDue(p, now)
	p.finishChange(action{"a", wire.Paused}, "no", now)
	if at := p.nextWakeup(now); !at.Equal(now.Add(time.Second)) {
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
		if news := p.finishChange(action{"a", wire.Up}, c.problem, now); news != c.news {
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
		p.finishChange(action{"a", wire.Up}, "no", now)
		if pause := p.nextWakeup(now).Sub(now); pause < time.Second || pause > 30*time.Second {
			t.Fatalf("it waits %v", pause)
		}
		now = p.nextWakeup(now)
	}
}

func TestPlan_SameDeclarationAgainDoesNotHurryARetry(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up")
	startDue(p, start)
	p.finishChange(action{"a", wire.Up}, "no", start)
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
		p.finishChange(action{"a", wire.Up}, c.problem, start)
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
		p.finishChange(action{"a", wire.Up}, "no", start)
	}
	mustDeclare(t, p, 2, "a:paused")
	if got := startDue(p, start); got != "a:paused" || reports(p) != "a:unknown" {
		t.Errorf("does %q and reports %s", got, reports(p))
	}
}

func TestPlan_RestartDoesEverythingOnceMore(t *testing.T) {
	reconciled(t, "a:up b:paused c:destroyed") // the process before
	p := newPlan()
	mustDeclare(t, p, 1, "a:up b:paused c:destroyed")
	if got := startDue(p, start); got != "a:up b:paused c:destroyed" {
		t.Errorf("does %s", got)
	}
}

func TestPlan_ChangesRunInParallelUpToABound(t *testing.T) {
	p := newPlan()
	var agents []string
	for i := range 3*maxConcurrentChanges + 1 {
		agents = append(agents, fmt.Sprintf("a%02d:up", i))
	}
	mustDeclare(t, p, 1, strings.Join(agents, " "))
	under := p.startChanges(start)
	if len(under) != maxConcurrentChanges || startDue(p, start) != "" {
		t.Fatalf("%d run at once, want %d", len(under), maxConcurrentChanges)
	}
	for ended := 0; len(under) > 0; ended++ {
		p.finishChange(under[0], "", start)
		under = append(under[1:], p.startChanges(start)...)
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
		turn := p.startChanges(now)
		var names []string
		for _, a := range turn {
			names = append(names, a.agent+":up")
			p.finishChange(a, "no", now)
		}
		from := round % 3 * maxConcurrentChanges
		if got, want := strings.Join(names, " "), strings.Join(agents[from:from+maxConcurrentChanges], " "); got != want {
			t.Errorf("round %d: does %s, want %s", round, got, want)
		}
	}
}

func TestPlan_ReportsWhileThereIsAlwaysMoreToSay(t *testing.T) {
	p := newPlan()
	for range 2 { // the second round begins behind a report
		first := start
		for now := first; now.Before(first.Add(2 * maxReportDelay)); now = now.Add(reportDelay / 4) {
			at := p.scheduleReport(now)
			if at.After(now.Add(reportDelay)) || at.After(first.Add(maxReportDelay)) || now.Equal(first) && !at.Equal(first.Add(reportDelay)) {
				t.Fatalf("%v after the first news, the report is due %v after it", now.Sub(first), at.Sub(first))
			}
		}
		p.report(first)
	}
}

// A declaration is put back to an earlier one while agents wait for their turn, and one for its next try.
func TestPlan_BeginsNothingForWhatIsNotDeclaredAnyMore(t *testing.T) {
	p := reconciled(t, "a:up")
	mustDeclare(t, p, 2, "a:up b:up")
	startDue(p, start)
	p.finishChange(action{"b", wire.Up}, "no", start)
	mustDeclare(t, p, 3, "a:up b:up c:paused")
	mustDeclare(t, p, 4, "a:up")
	if got := startDue(p, start.Add(time.Hour)); got != "" || !p.nextWakeup(start.Add(time.Hour)).IsZero() || reports(p) != "a:up" {
		t.Errorf("it does %q and reports %s", got, reports(p))
	}
	mustDeclare(t, p, 5, "a:up b:up")
	if got := startDue(p, start.Add(time.Hour)); got != "b:up" {
		t.Errorf("declared again, it does %q", got)
	}
}

func TestPlan_AnotherConfigIsAChange(t *testing.T) {
	p := reconciled(t, "a:up:1 b:up:1 c:destroyed:1")
	mustDeclare(t, p, 2, "a:up:2 b:up:1 c:destroyed:2")
	if got := startDue(p, start); got != "a:up" || reports(p) != "a:unknown b:up c:destroyed" {
		t.Errorf("does %s and reports %s", got, reports(p))
	}
	mustDeclare(t, p, 3, "a:up:3 b:up:1 c:destroyed:2")
	if p.finishChange(action{"a", wire.Up}, "", start); startDue(p, start) != "a:up" {
		t.Error("a config that came while the one before was carried out is forgotten")
	}
	if p.finishChange(action{"a", wire.Up}, "", start); startDue(p, start) != "" || reports(p) != "a:up b:up c:destroyed" {
		t.Errorf("in the end it reports %s", reports(p))
	}
	mustDeclare(t, p, 4, "a:up b:up:1 c:destroyed:2")
	if got := startDue(p, start); got != "a:up" {
		t.Errorf("without its config a is not changed: %s", got)
	}
}

// A change that hangs is stopped for another config as for another state.
func TestPlan_StopsAChangeWithAnOldConfig(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 1, "a:up:1")
	startDue(p, start)
	mustDeclare(t, p, 2, "a:up:2")
	if p.cancelStaleChanges(start); len(p.cancelStaleChanges(start.Add(staleChangeGrace))) != 1 {
		t.Error("the change goes on")
	}
}

func TestPlan_ReportsWhichConfigAnAgentHas(t *testing.T) {
	p := reconciled(t, "a:up:1 b:up c:destroyed:1")
	mustDeclare(t, p, 2, "a:up:2 b:up c:destroyed:2")
	told := func(agent string) string { return p.report(start).Agents[agent].ConfigHash }
	first, second := p.agents["a"].appliedConfig, p.agents["a"].config
	if first == "" || first == second || told("a") != wire.Config(first).Hash() || told("b") != "" || told("c") != wire.Config(second).Hash() {
		t.Errorf("before it is carried out: %q, %q, %q", told("a"), told("b"), told("c"))
	}
	if startDue(p, start); told("a") == wire.Config(second).Hash() {
		t.Error("it is said before it is done")
	}
	if p.finishChange(action{"a", wire.Up}, "", start); told("a") != wire.Config(second).Hash() {
		t.Errorf("in the end: %q", told("a"))
	}
}
