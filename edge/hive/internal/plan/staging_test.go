package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"muster/wire"
)

// stagingScenario drives the plan of a hive with the runner, for the agent "a".
type stagingScenario struct {
	*Plan
	t   *testing.T
	now time.Time
}

func configWithFile(text string) string {
	return `{"command":["x"],"files":{"f":{"text":"` + text + `"}}}`
}

func (s *stagingScenario) declare(state wire.State, config string) {
	s.t.Helper()
	if err := s.SetDeclaration(s.revision+1, fmt.Appendf(nil, `{"agents":{"a":{"state":%q,"config":%s}}}`, state, config), start); err != nil {
		s.t.Fatal(err)
	}
}

// run completes the changes that are due, and returns the state and config of each.
func (s *stagingScenario) run() (changes []string) {
	for _, act := range s.StartChanges(s.now) {
		changes = append(changes, strings.TrimSpace(string(act.State)+" "+act.Config))
		s.SetProcessInfo("a", act.State == wire.Up && act.Config != "", false)
		s.FinishChange(act.Action, "", s.now)
	}
	return changes
}

// fetch completes the download that must be due.
func (s *stagingScenario) fetch(problem string) {
	s.t.Helper()
	start, _, _ := s.DueFetches(s.now)
	if len(start) != 1 {
		s.t.Fatalf("%d downloads are due", len(start))
	}
	s.FinishFetch(start[0].Agent, problem, s.now)
}

func (s *stagingScenario) expectChanges(want string) {
	s.t.Helper()
	if got := strings.Join(s.run(), "; "); got != want {
		s.t.Fatalf("changes %q, want %q", got, want)
	}
}

func (s *stagingScenario) reported() wire.ReportAgent { return s.report(s.now).Agents["a"] }

// runningV1 returns a scenario whose agent runs configWithFile("v1").
func runningV1(t *testing.T) *stagingScenario {
	s := &stagingScenario{newPlan(), t, time.Unix(1e9, 0)}
	s.opts.HasRunner, s.opts.RunsConfigs = true, true
	s.declare(wire.Up, configWithFile("v1"))
	if s.run(); s.reported().State != wire.StateUnknown {
		t.Errorf("before the download: %+v", s.reported())
	}
	s.fetch("")
	s.expectChanges("up " + configWithFile("v1"))
	return s
}

func TestStaging_OldVersionRunsUntilTheNewOneIsFetched(t *testing.T) {
	s := runningV1(t)
	s.declare(wire.Up, configWithFile("v2"))
	s.fetch("no space left")
	s.expectChanges("")
	if got := s.reported(); got.State != wire.Up || got.ConfigHash != wire.Config(configWithFile("v1")).Hash() || !strings.Contains(got.Error, "no space left; the previous version keeps running") {
		t.Errorf("reported %+v", got)
	}
	if start, _, next := s.DueFetches(s.now); start != nil || next != s.now.Add(MinRetryDelay) {
		t.Errorf("the retry is due at %v", next)
	}

	s.ProcessExited("a", "exit status 1", time.Hour, s.now)
	s.now = s.now.Add(MinRetryDelay)
	s.expectChanges("up " + configWithFile("v1"))
	s.fetch("")
	s.expectChanges("up " + configWithFile("v2"))
	if got := s.reported(); got.Error != "" || got.ConfigHash != wire.Config(configWithFile("v2")).Hash() {
		t.Errorf("reported %+v", got)
	}
}

func TestStaging_DownloadDelaysNeitherARollbackNorAStop(t *testing.T) {
	for state, want := range map[wire.State]string{wire.Up: "", wire.Offline: "offline " + configWithFile("v1")} {
		s := runningV1(t)
		s.declare(wire.Up, configWithFile("v2"))
		start, _, _ := s.DueFetches(s.now)
		s.declare(state, configWithFile("v1"))
		if _, cancel, _ := s.DueFetches(s.now); len(cancel) != 1 {
			t.Error("the download was not cancelled")
		}
		s.expectChanges(want)
		s.FinishFetch(start[0].Agent, "", s.now) // too late
		if s.expectChanges(""); s.reported().Error != "" {
			t.Errorf("reported %+v", s.reported())
		}
	}
}

func TestStaging_StoppedVersionIsNotStartedDuringADownload(t *testing.T) {
	s := runningV1(t)
	s.declare(wire.Offline, configWithFile("v1"))
	s.run()
	s.declare(wire.Up, configWithFile("v2"))
	s.expectChanges("up")
	s.fetch("")
	s.expectChanges("up " + configWithFile("v2"))
}

func TestSecretPrunes_KeepWhatMayStillRun(t *testing.T) {
	s := runningV1(t)
	expect := func(when, want string) {
		t.Helper()
		var kept []string
		for _, due := range s.DueSecretPrunes() {
			for _, spec := range due.Keep {
				for _, f := range spec.Files {
					kept = append(kept, *f.Text)
				}
			}
		}
		if got := strings.Join(slices.Compact(kept), " "); got != want {
			t.Errorf("%s: keeps %q, want %q", when, got, want)
		}
	}
	s.seenLive = false
	expect("without the cluster", "")
	s.seenLive = true
	expect("after the start", "v1")
	expect("without a change", "")

	s.declare(wire.Up, configWithFile("v2"))
	s.DueFetches(s.now)
	expect("during a download", "")
	s.FinishFetch("a", "no space left", s.now)
	expect("after a failed download", "v2 v1")
	s.declare(wire.Up, configWithFile("v1"))
	expect("after a withdrawal", "v1")

	s.declare(wire.Up, configWithFile("v3"))
	s.fetch("")
	expect("before the restart", "v3 v1")
	s.run()
	expect("after the restart", "v3")
}
