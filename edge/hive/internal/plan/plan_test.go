package plan

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"muster/wire"
)

func TestPlan_NothingIsKnownSoNothingIsDone(t *testing.T) {
	p := newPlan()
	if got := startDue(p, start); got != "" || !p.NextWakeup(start).IsZero() {
		t.Errorf("a plan that has seen nothing does %q, next at %v", got, p.NextWakeup(start))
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
	for _, a := range []Action{{"a", wire.Up}, {"b", wire.Paused}, {"c", wire.Destroyed}} {
		p.FinishChange(a, "", start)
	}
	if got := reports(p); got != "a:up b:paused c:destroyed" || p.report(start).WantedRevision != 7 {
		t.Errorf("reports %s of revision %d", got, p.report(start).WantedRevision)
	}
	if got := startDue(p, start.Add(time.Hour)); got != "" || !p.NextWakeup(start.Add(time.Hour)).IsZero() {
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

func TestPlan_WhatIsLeftOutStays(t *testing.T) {
	for _, record := range []string{`{}`, `{"agents":{}}`, `{"agents":{"b":{"state":"paused"}}}`} {
		p := reconciled(t, "a:up b:paused")
		if err := p.SetDeclaration(2, []byte(record), start); err != nil {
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
	if err := p.SetDeclaration(2, []byte(`{"x":1,"x":2,"agents":{"a":{"y":{"z":1,"z":2},"y":3,"state":"paused"}},"x":{"a":1,"a":2}}`), start); err != nil {
		t.Fatal(err)
	}
	if got := startDue(p, start); got != "a:paused" {
		t.Errorf("does %q", got)
	}
}

func TestPlan_AgentWithAnUnreadableStateIsLeftAlone(t *testing.T) {
	for _, value := range []string{`{"state":"banana"}`, `{}`, `7`, `null`, `{"state":7}`, `{"State":"paused"}`, `{"state":"unknown"}`, `{"state":"paused","state":"paused"}`} {
		p := reconciled(t, "a:up b:up")
		if err := p.SetDeclaration(2, []byte(`{"agents":{"a":`+value+`,"b":{"state":"paused"},"c":`+value+`}}`), start); err != nil {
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
		if err := p.SetDeclaration(2, []byte(`{"agents":{"a":{"state":"banana"}}}`), start); err != nil {
			t.Fatal(err)
		}
		p.FinishChange(Action{"a", wire.Up}, problem, start)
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

func TestPlan_RestartDoesEverythingOnceMore(t *testing.T) {
	reconciled(t, "a:up b:paused c:destroyed") // the process before
	p := newPlan()
	mustDeclare(t, p, 1, "a:up b:paused c:destroyed")
	if got := startDue(p, start); got != "a:up b:paused c:destroyed" {
		t.Errorf("does %s", got)
	}
}

func TestPlan_ReportsWhileThereIsAlwaysMoreToSay(t *testing.T) {
	p := newPlan()
	for range 2 { // the second round begins behind a report
		first := start
		for now := first; now.Before(first.Add(2 * MaxReportDelay)); now = now.Add(reportDelay / 4) {
			at := p.ScheduleReport(now)
			if at.After(now.Add(reportDelay)) || at.After(first.Add(MaxReportDelay)) || now.Equal(first) && !at.Equal(first.Add(reportDelay)) {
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
	p.FinishChange(Action{"b", wire.Up}, "no", start)
	mustDeclare(t, p, 3, "a:up b:up c:paused")
	mustDeclare(t, p, 4, "a:up")
	if got := startDue(p, start.Add(time.Hour)); got != "" || !p.NextWakeup(start.Add(time.Hour)).IsZero() || reports(p) != "a:up" {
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
	if p.FinishChange(Action{"a", wire.Up}, "", start); startDue(p, start) != "a:up" {
		t.Error("a config that came while the one before was carried out is forgotten")
	}
	if p.FinishChange(Action{"a", wire.Up}, "", start); startDue(p, start) != "" || reports(p) != "a:up b:up c:destroyed" {
		t.Errorf("in the end it reports %s", reports(p))
	}
	mustDeclare(t, p, 4, "a:up b:up:1 c:destroyed:2")
	if got := startDue(p, start); got != "a:up" {
		t.Errorf("without its config a is not changed: %s", got)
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
	if p.FinishChange(Action{"a", wire.Up}, "", start); told("a") != wire.Config(second).Hash() {
		t.Errorf("in the end: %q", told("a"))
	}
}
