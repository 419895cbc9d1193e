package plan

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"muster/wire"
)

func TestPlan_DoesNothingWithoutADeclaration(t *testing.T) {
	p := newPlan()
	if got := startDue(p, start); got != "" || !p.NextWakeup(start).IsZero() {
		t.Errorf("an empty plan starts %q, next at %v", got, p.NextWakeup(start))
	}
	want := wire.Report{WantedRevision: 0, ReportedAt: start, Agents: map[string]wire.ReportAgent{}}
	if d := cmp.Diff(want, p.report(start.In(time.FixedZone("far", 3600)))); d != "" {
		t.Errorf("want -, got +\n%s", d)
	}
}

func TestPlan_AppliesADeclaration(t *testing.T) {
	p := newPlan()
	mustDeclare(t, p, 7, "b:paused a:up c:destroyed")
	if got := reports(p); got != "a:unknown b:unknown c:unknown" {
		t.Errorf("before any change: reports %s", got)
	}
	if got := startDue(p, start); got != "a:up b:paused c:destroyed" {
		t.Errorf("starts %s", got)
	}
	if got := startDue(p, start); got != "" {
		t.Errorf("starts %s a second time", got)
	}
	for _, a := range []Action{{"a", wire.Up}, {"b", wire.Paused}, {"c", wire.Destroyed}} {
		p.FinishChange(a, "", start)
	}
	if got := reports(p); got != "a:up b:paused c:destroyed" || p.report(start).WantedRevision != 7 {
		t.Errorf("reports %s of revision %d", got, p.report(start).WantedRevision)
	}
	if got := startDue(p, start.Add(time.Hour)); got != "" || !p.NextWakeup(start.Add(time.Hour)).IsZero() {
		t.Errorf("an hour later: starts %q", got)
	}
}

func TestPlan_ChangesOnlyAgentsThatDiffer(t *testing.T) {
	p := reconciled(t, "a:up b:up c:up")
	mustDeclare(t, p, 2, "a:up b:paused c:up d:offline")
	if got := startDue(p, start); got != "b:paused d:offline" {
		t.Errorf("starts %s", got)
	}
}

func TestPlan_UndeclaredAgentIsLeftAlone(t *testing.T) {
	for _, record := range []string{`{}`, `{"agents":{}}`, `{"agents":{"b":{"state":"paused"}}}`} {
		p := reconciled(t, "a:up b:paused")
		if err := p.SetDeclaration(2, []byte(record), start); err != nil {
			t.Fatal(err)
		}
		if got := startDue(p, start); got != "" || reports(p) != "a:up b:paused" {
			t.Errorf("%s: starts %q and reports %s", record, got, reports(p))
		}
	}
}

// Unknown fields are ignored even if they are duplicated, as declare ignores them.
func TestPlan_IgnoresUnknownFields(t *testing.T) {
	p := reconciled(t, "a:up")
	if err := p.SetDeclaration(2, []byte(`{"x":1,"x":2,"agents":{"a":{"y":{"z":1,"z":2},"y":3,"state":"paused"}},"x":{"a":1,"a":2}}`), start); err != nil {
		t.Fatal(err)
	}
	if got := startDue(p, start); got != "a:paused" {
		t.Errorf("starts %q", got)
	}
}

func TestPlan_AgentWithAnUnreadableStateIsLeftAlone(t *testing.T) {
	for _, value := range []string{`{"state":"banana"}`, `{}`, `7`, `null`, `{"state":7}`, `{"State":"paused"}`, `{"state":"unknown"}`, `{"state":"paused","state":"paused"}`} {
		p := reconciled(t, "a:up b:up")
		if err := p.SetDeclaration(2, []byte(`{"agents":{"a":`+value+`,"b":{"state":"paused"},"c":`+value+`}}`), start); err != nil {
			t.Fatal(err)
		}
		if got := startDue(p, start); got != "b:paused" {
			t.Errorf("%s: starts %s", value, got)
		}
		if got := reports(p); got != "a:up! b:unknown c:unknown!" {
			t.Errorf("%s: reports %s", value, got)
		}
		mustDeclare(t, p, 3, "a:up b:paused c:up")
		if got := startDue(p, start); got != "c:up" || reports(p) != "a:up b:unknown c:unknown" {
			t.Errorf("%s: after a valid declaration: starts %s and reports %s", value, got, reports(p))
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
			t.Errorf("problem %q: starts %s", problem, got)
		}
	}
}

func TestPlan_RestartedHiveReappliesEveryState(t *testing.T) {
	reconciled(t, "a:up b:paused c:destroyed") // the previous hive process
	p := newPlan()
	mustDeclare(t, p, 1, "a:up b:paused c:destroyed")
	if got := startDue(p, start); got != "a:up b:paused c:destroyed" {
		t.Errorf("starts %s", got)
	}
}

func TestPlan_ContinuousEventsDoNotStarveReports(t *testing.T) {
	p := newPlan()
	for range 2 { // the second round begins after a report
		first := start
		for now := first; now.Before(first.Add(2 * MaxReportDelay)); now = now.Add(reportDelay / 4) {
			at := p.ScheduleReport(now)
			if at.After(now.Add(reportDelay)) || at.After(first.Add(MaxReportDelay)) || now.Equal(first) && !at.Equal(first.Add(reportDelay)) {
				t.Fatalf("%v after the first event, the report is due at %v", now.Sub(first), at.Sub(first))
			}
		}
		p.report(first)
	}
}

// The declaration is reverted while one agent waits for a slot and another for a retry.
func TestPlan_DropsPendingChangesOfUndeclaredAgents(t *testing.T) {
	p := reconciled(t, "a:up")
	mustDeclare(t, p, 2, "a:up b:up")
	startDue(p, start)
	p.FinishChange(Action{"b", wire.Up}, "no", start)
	mustDeclare(t, p, 3, "a:up b:up c:paused")
	mustDeclare(t, p, 4, "a:up")
	if got := startDue(p, start.Add(time.Hour)); got != "" || !p.NextWakeup(start.Add(time.Hour)).IsZero() || reports(p) != "a:up" {
		t.Errorf("starts %q and reports %s", got, reports(p))
	}
	mustDeclare(t, p, 5, "a:up b:up")
	if got := startDue(p, start.Add(time.Hour)); got != "b:up" {
		t.Errorf("declared again: starts %q", got)
	}
}

func TestPlan_NewConfigIsAChange(t *testing.T) {
	p := reconciled(t, "a:up:1 b:up:1 c:destroyed:1")
	mustDeclare(t, p, 2, "a:up:2 b:up:1 c:destroyed:2")
	if got := startDue(p, start); got != "a:up" || reports(p) != "a:unknown b:up c:destroyed" {
		t.Errorf("starts %s and reports %s", got, reports(p))
	}
	mustDeclare(t, p, 3, "a:up:3 b:up:1 c:destroyed:2")
	if p.FinishChange(Action{"a", wire.Up}, "", start); startDue(p, start) != "a:up" {
		t.Error("a config that was declared during a change is not applied")
	}
	if p.FinishChange(Action{"a", wire.Up}, "", start); startDue(p, start) != "" || reports(p) != "a:up b:up c:destroyed" {
		t.Errorf("final report: %s", reports(p))
	}
	mustDeclare(t, p, 4, "a:up b:up:1 c:destroyed:2")
	if got := startDue(p, start); got != "a:up" {
		t.Errorf("removing the config of a starts %q", got)
	}
}

func TestPlan_ReportsWhichConfigAnAgentHas(t *testing.T) {
	p := reconciled(t, "a:up:1 b:up c:destroyed:1")
	mustDeclare(t, p, 2, "a:up:2 b:up c:destroyed:2")
	reportedHash := func(agent string) string { return p.report(start).Agents[agent].ConfigHash }
	first, second := p.agents["a"].appliedConfig, p.agents["a"].config
	if first == "" || first == second || reportedHash("a") != wire.Config(first).Hash() || reportedHash("b") != "" || reportedHash("c") != wire.Config(second).Hash() {
		t.Errorf("before the change: %q, %q, %q", reportedHash("a"), reportedHash("b"), reportedHash("c"))
	}
	if startDue(p, start); reportedHash("a") == wire.Config(second).Hash() {
		t.Error("the new config is reported before it is applied")
	}
	if p.FinishChange(Action{"a", wire.Up}, "", start); reportedHash("a") != wire.Config(second).Hash() {
		t.Errorf("after the change: %q", reportedHash("a"))
	}
}
