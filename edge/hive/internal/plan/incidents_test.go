package plan

import (
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json"

	"muster/wire"
)

// crash makes the agent exit after a minute of running, and restarts it.
func (s *scenario) crash() {
	s.now = s.now.Add(time.Minute)
	s.ProcessExited("a", "exit status 3: no memory", time.Minute, s.now)
	s.now = s.NextWakeup(s.now)
	s.applyDue()
	s.runChecks("y")
}

// restartFromDisk restarts the hive with its checkpoints as they would be read from the store.
func (s *scenario) restartFromDisk(t *testing.T, config string) {
	t.Helper()
	var saved Saved
	text, err := json.Marshal(Saved{Revision: 1, Agents: s.checkpoints()})
	if err != nil || json.Unmarshal(text, &saved) != nil {
		t.Fatalf("%s: %v", text, err)
	}
	s.restart(saved)
	s.set(t, wire.Up, config)
	s.applyDue()
}

func TestCrashes_AreCountedForTenMinutes(t *testing.T) {
	s := serving(t)
	s.crash()
	s.runChecks("nn")
	s.applyDue()
	if got := s.entry(); got.Crashes != 2 || !strings.HasPrefix(got.LastExit, "health check failed: unhealthy") {
		t.Errorf("after failed checks: %+v", got.Observed)
	}
	s.restartFromDisk(t, webConfig)
	s.crash()
	if got := s.entry(); got.State != wire.Up || got.Error != "" || got.Crashes != 3 || !strings.HasPrefix(got.LastExit, "exit status 3: no memory (at 2026-") {
		t.Errorf("after a restart of the hive: %+v, %+v", got, got.Observed)
	}
	s.now = s.now.Add(wire.CrashWindow)
	if got := s.entry(); got.Crashes != 0 || got.LastExit == "" {
		t.Errorf("later: %+v", got.Observed)
	}
}

func TestCrashes_EndWithAChange(t *testing.T) {
	for name, change := range map[string]func(*scenario){
		"new config":                        func(s *scenario) { s.set(t, wire.Up, `{"command":["new"]}`) },
		"offline":                           func(s *scenario) { s.set(t, wire.Offline, webConfig) },
		"new config while the hive is down": func(s *scenario) { s.restartFromDisk(t, `{"command":["new"]}`) },
	} {
		s := serving(t)
		s.crash()
		change(s)
		if s.findPrograms(""); s.entry().Crashes != 0 || s.entry().LastExit != "" {
			t.Errorf("%s: %+v", name, s.entry().Observed)
		}
	}
}

func TestNotices_OutlastARollbackAndEndAfterAnHour(t *testing.T) {
	s := serving(t)
	for _, text := range []string{"new directory", "killed", "killed", "killed"} {
		s.RecordNotice("a", text, start)
	}
	s.restartFromDisk(t, `{"command":["old"]}`)
	s.now = start.Add(noticeLifetime - time.Second)
	if got, want := s.entry().Notice, "new directory (at 2026-01-02T03:04:05Z); killed (at 2026-01-02T03:04:05Z)"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if s.now = start.Add(noticeLifetime); s.entry().Notice != "" {
		t.Errorf("after an hour: %q", s.entry().Notice)
	}
}

func TestIncidents_AreNotInheritedByASuccessor(t *testing.T) {
	s := serving(t)
	s.crash()
	s.RecordNotice("a", "killed", s.now)
	s.runChecks("n") // no drain
	if err := s.SetDeclaration(3, replacing(2), start); err != nil || s.applyDue() != "a:destroyed" || startDue(s.Plan, s.now) != "a:up" {
		t.Fatalf("the agent was not replaced: %v", err)
	}
	if got := s.entry(); got.Notice != "" || got.Crashes != 0 || s.agents["a"].incidents.HasRun {
		t.Errorf("%+v", s.agents["a"].incidents)
	}
}

func TestIncidents_NewStoreExpectsTheDataOfTheLastReport(t *testing.T) {
	last := wire.Report{WantedRevision: 4, Agents: map[string]wire.ReportAgent{"db": {State: wire.Offline}, "gone": {State: wire.Destroyed}}}
	for _, revision := range []uint64{0, 4} {
		p := runnerPlan()
		p.Restore(Saved{Revision: revision})
		p.LoadLastReport(last)
		if saved := p.checkpoints(); saved["db"].Incidents.HasRun != (revision == 0) || saved["gone"].Incidents.HasRun {
			t.Errorf("store at revision %d: %+v", revision, saved)
		}
	}
}
