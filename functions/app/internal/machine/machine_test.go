package machine

import (
	"strings"
	"testing"

	"muster/wire"
)

// scene is a world with assertions.
type scene struct {
	*world
	t *testing.T
}

// running returns a scene in which version "a" is good on the hives with the role "web".
func running(t *testing.T, roles ...string) scene {
	s := scene{newWorld(roles...), t}
	s.must(s.apply(definition("a", "web", "rollback")))
	s.settle()
	return s
}

func (s scene) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// expect settles the world, and checks the hives and the app's state. state may be followed by ": " and
// part of the message.
func (s scene) expect(hives, state string) {
	s.t.Helper()
	if !s.settle() {
		s.t.Fatalf("the app never settles: %s", s.app.Encode())
	}
	var got wire.AppStatus
	if s.app.Exists() {
		got = s.status()
	}
	state, message, _ := strings.Cut(state, ": ")
	if s.summary() != hives || got.State != state || !strings.Contains(got.Message, message) {
		s.t.Fatalf("got %q, %s: %s\nwant %q, %s: %s", s.summary(), got.State, got.Message, hives, state, message)
	}
}

// stepUntil runs until the hives are as given.
func (s scene) stepUntil(hives string) {
	s.t.Helper()
	for i := 0; s.summary() != hives; i++ {
		if s.step(); i > 100 {
			s.t.Fatalf("the hives are %q, and never %q", s.summary(), hives)
		}
	}
}

func (s scene) label(hive, role string) { s.hive(hive).labels = map[string]string{"role": role} }
func (s scene) rollBack() error         { return s.rollBackWith(wire.AppRollback{}) }

func TestFirstVersion(t *testing.T) {
	running(t, "web", "db", "web").expect("a - a", "healthy")

	s := running(t, "db")
	s.expect("-", "waiting: no hive has the labels role=web")
	s.label("h1", "web")
	s.expect("a", "healthy")

	s = scene{newWorld("web", "web"), t}
	s.must(s.apply(definition("broken", "web", "rollback")))
	s.expect("offline offline", "failed: no version was good before")
	s.must(s.apply(definition("a", "web", "rollback")))
	s.expect("a a", "healthy")
}

func TestFailedVersion(t *testing.T) {
	s := running(t, "web", "web", "db")
	s.must(s.apply(definition("broken", "web", "halt")))
	s.expect("broken a -", "failed: Apply a fix, or run muster app rollback web")
	s.label("h3", "web")
	s.expect("broken a a", "failed")
	s.must(s.rollBack())
	s.expect("a a a", "healthy")

	for want := 3; want <= 4; want++ { // an equal apply tries again
		s.must(s.apply(definition("broken", "web", "rollback")))
		if s.expect("a a a", "failed: rolled back to version 1"); s.status().Version != want {
			t.Errorf("version %d, want %d", s.status().Version, want)
		}
	}
	revisions := s.lastRev
	s.must(s.apply(definition("a", "web", "rollback")))
	if s.expect("a a a", "healthy"); s.lastRev != revisions {
		t.Error("applying the good version again changed a hive")
	}
}

func TestFailureAfterSupersedingRollsBackToTheGoodVersion(t *testing.T) {
	s := running(t, "web", "web", "web")
	s.must(s.apply(definition("b", "web", "rollback")))
	s.stepUntil("b b a")
	s.must(s.apply(definition("broken", "web", "rollback")))
	s.expect("a a a", "failed: rolled back to version 1")
}

func TestRolloutThatIsDoneWithAFailedHiveIsNotGood(t *testing.T) {
	s := running(t, "web", "web")
	s.must(s.apply(definition("b", "web", "rollback")))
	s.stepUntil("b a")
	s.rollouts["app-web-v2"].status.Failed = 1
	s.expect("a a", "failed: 1 of 2 hives failed")
}

func TestRollBackToThePreviousVersion(t *testing.T) {
	s := running(t, "web", "web")
	if err := s.rollBack(); wire.AsError(err).Code != wire.AppState {
		t.Errorf("rollback of the first version: %v", err)
	}
	s.must(s.apply(definition("b", "web", "rollback")))
	s.expect("b b", "healthy")
	s.must(s.rollBack())
	s.expect("a a", "healthy")
}

func TestHiveThatJoinsDuringARollout(t *testing.T) {
	s := running(t, "web", "web", "db")
	s.must(s.apply(definition("b", "web", "rollback")))
	s.stepUntil("b a -")
	s.label("h3", "web")
	s.execute()
	s.stepUntil("b b a")
	s.expect("b b b", "healthy")
}

func TestLabels(t *testing.T) {
	s := running(t, "web", "web")
	s.hive("h1").labels = nil
	s.expect("a a", "healthy: its labels are missing or unreadable")
	s.label("h1", "db")
	s.expect("offline a", "healthy")
	s.must(s.apply(definition("b", "web", "rollback")))
	s.expect("offline b", "healthy")
	s.label("h1", "web")
	s.expect("b b", "healthy")
}

func TestChangedSelector(t *testing.T) {
	s := running(t, "web", "front")
	typo := definition("a", "wbe", "rollback")
	typo.Prune = true
	s.must(s.apply(typo))
	s.expect("a -", "waiting")

	s.must(s.apply(definition("b", "front", "rollback")))
	s.expect("a b", "healthy: --prune stops it")
	s.must(s.apply(definition("b", "web", "rollback")))
	s.expect("b b", "healthy: h2 is unselected") // h1 has caught up

	s.hive("h2").silent = true
	prune := definition("b", "front", "rollback")
	prune.Prune = true
	s.must(s.apply(prune))
	s.expect("b b", "degraded: h2 is silent")
	s.hive("h2").silent = false
	s.expect("offline b", "healthy")
}

func TestFailedVersionCancelsAPrune(t *testing.T) {
	s, def := running(t, "web", "front"), definition("broken", "front", "rollback")
	def.Prune = true
	s.must(s.apply(def))
	s.expect("a a", "failed")
	s.must(s.rollBack())
	s.expect("a a", "healthy: --prune stops it")
}

func TestFailedCatchUpBreaksOneHive(t *testing.T) {
	for policy, want := range map[string]string{"halt": "b b a a", "rollback": "b a a a"} {
		s := running(t, "front", "web", "web", "web")
		for _, h := range s.hives[1:] {
			h.rejects = "b"
		}
		s.must(s.apply(definition("b", "front", policy)))
		s.expect("b a a a", "healthy")
		s.must(s.apply(definition("b", "web", policy)))
		s.expect(want, "failed: version 2 failed on hives that had missed it")
		s.must(s.apply(definition("b", "web", policy)))
		if s.settle(); s.summary() != want || s.status().State == wire.AppHealthy {
			t.Errorf("%s: after a retry: %s, %+v", policy, s.summary(), s.status())
		}
		for _, h := range s.hives {
			h.rejects = ""
		}
		s.must(s.apply(definition("b", "web", policy)))
		s.expect("b b b b", "healthy")
	}
}

// The version takes its host down, so a hive on which it fails is silent instead of unhealthy.
func TestRetriedCatchUpSilencesNoSecondHive(t *testing.T) {
	s := running(t, "front", "web", "web")
	s.must(s.apply(definition("b", "front", "halt")))
	s.settle()
	s.hive("h2").rejects = "b"
	s.must(s.apply(definition("b", "web", "halt")))
	s.settle()
	s.hive("h2").silent = true
	s.must(s.apply(definition("b", "web", "halt")))
	s.expect("b b a", "failed: h2 is silent since version 2 failed on it")
}

func TestPruneNeedsTheGoodVersionOnTheNewHives(t *testing.T) {
	s := running(t, "web", "front")
	s.must(s.apply(definition("b", "front", "rollback")))
	s.expect("a b", "healthy")
	s.hive("h1").rejects = "b"
	def := definition("b", "web", "rollback")
	def.Prune = true
	s.must(s.apply(def))
	s.expect("a b", "failed: hives that had missed it")
}

func TestWithdrawalCancelsAPrune(t *testing.T) {
	s, def := running(t, "web", "front"), definition("b", "front", "rollback")
	def.Prune = true
	s.must(s.apply(def))
	s.stepUntil("a b")
	s.must(s.apply(definition("a", "front", "rollback")))
	s.expect("a a", "healthy: --prune stops it")
}

func TestHiveThatCannotStartWithTheGoodVersion(t *testing.T) {
	s, def := scene{newWorld("web", "front"), t}, definition("a", "web", "halt")
	def.Config, s.hive("h2").old = `{"command":["web","a"],"files":{"f":{"text":""}}}`, true
	s.must(s.apply(def))
	s.settle()
	s.must(s.apply(definition("b", "front", "halt")))
	s.expect("a -", "waiting: upgrade this hive")
}

func TestOperatorsRollbackStays(t *testing.T) {
	for _, wait := range []bool{false, true} {
		s := running(t, "web", "front", "front")
		s.must(s.apply(definition("a", "front", "halt")))
		s.settle()
		first := s.hive("h2").agent.Config
		s.must(s.apply(definition("b", "front", "halt")))
		for s.app.Candidate != nil {
			s.step()
		}
		if wait { // h1 stays behind, because it is not selected
			s.settle()
			s.declare(s.hive("h2"), wire.Agent{Config: first})
			s.expect("a a b", "healthy: another version by hand")
		} else {
			s.rollouts[s.app.Last].status.State = wire.RolloutReturning
			s.expect("a a a", "degraded: no hive runs the good version")
			s.must(s.apply(definition("broken", "front", "rollback")))
			s.expect("a a a", "failed")
		}
	}
}

func TestRemovalWaitsForASilentHive(t *testing.T) {
	s := running(t, "web", "web")
	s.hive("h2").silent, s.hive("h2").wasActive = true, true
	s.must(s.update(func(a *App, c Caller) error { return a.Remove("", c) }))
	s.expect("offline offline", "degraded: the removal is waiting: h2 is silent")
	s.hive("h2").silent = false
	s.expect("offline offline", "")
}

func TestChangesByHand(t *testing.T) {
	s := running(t, "web", "web", "web", "web")
	first := s.hive("h4").agent.Config
	s.declare(s.hive("h1"), wire.Agent{Patch: `{"command":["web","mine"]}`})
	s.declare(s.hive("h2"), wire.Agent{State: wire.Offline})
	s.declare(s.hive("h3"), wire.Agent{State: wire.Destroyed})
	s.declare(s.hive("h4"), wire.Agent{Patch: `{"muster_restart":"now"}`})
	s.expect("mine offline destroyed a", "healthy: 2 hives are drifted")

	s.must(s.apply(definition("b", "web", "rollback")))
	s.expect("b offline destroyed b", "healthy: h2 is drifted")
	s.declare(s.hive("h2"), wire.Agent{State: wire.Up})
	s.declare(s.hive("h4"), wire.Agent{Config: first}) // as declare undo does
	s.expect("b b destroyed a", "healthy: another version by hand")
}

func TestVersionIsNotGoodIfNoHiveRunsIt(t *testing.T) {
	s := running(t, "web")
	s.declare(s.hive("h1"), wire.Agent{State: wire.Offline})
	s.must(s.apply(definition("broken", "web", "rollback")))
	s.expect("offline", "waiting: no selected hive can run the agent")
}

func TestOldHiveKeepsItsDeclaration(t *testing.T) {
	s, def := scene{newWorld("web", "db"), t}, definition("a", "web", "halt")
	def.Config = `{"command":["web","a"],"files":{"f":{"text":""}}}`
	s.must(s.apply(def))
	s.expect("a -", "healthy")
	s.hive("h2").old = true
	s.label("h2", "web")
	s.expect("a -", "degraded: upgrade this hive: the config needs files")
	s.hive("h2").old = false
	s.expect("a a", "healthy")
}

func TestRemove(t *testing.T) {
	s := running(t, "web", "web")
	if err := s.update(func(a *App, c Caller) error { return a.Remove("other", c) }); wire.AsError(err).Code != wire.AppState {
		t.Errorf("removal by another owner: %v", err)
	}
	s.must(s.apply(definition("b", "web", "rollback")))
	s.stepUntil("b a")
	s.must(s.update(func(a *App, c Caller) error { return a.Remove("", c) }))
	if s.expect("offline offline", ""); len(s.rollouts) > 0 {
		t.Errorf("rollouts are left: %v", s.rollouts)
	}
	s.must(s.apply(definition("c", "web", "rollback")))
	s.expect("c c", "healthy")
}

func TestPausedAppChangesNothing(t *testing.T) {
	s := running(t, "web", "db")
	s.must(s.update(func(a *App, c Caller) error { a.Pause("r", c.Now); return nil }))
	s.label("h1", "db")
	s.label("h2", "web")
	s.expect("a -", "paused: muster app resume web")
	s.must(s.apply(definition("a", "web", "rollback")))
	s.expect("offline a", "healthy")
}

func TestRolloutNameThatIsTaken(t *testing.T) {
	s := running(t, "web")
	s.rollouts["app-web-v2"] = &modelRollout{status: wire.RolloutStatus{State: wire.RolloutDone, RolloutCounts: wire.RolloutCounts{Done: 1}}}
	s.must(s.apply(definition("broken", "web", "rollback")))
	s.expect("a", "failed")
}

func TestSecretsArePinnedOnlyByANewVersion(t *testing.T) {
	def := definition("a", "web", "halt")
	def.Config = `{"command":["web","a"],"env":{"P":{"secret":"p"}}}`
	s := scene{newWorld("web"), t}
	for _, version := range []string{"first", "second"} {
		pinned := wire.Config(strings.Replace(string(def.Config), `"p"`, `"p","version":"`+version+`"`, 1))
		s.must(s.update(func(a *App, c Caller) error { return a.Apply(def, pinned, "id", c) }))
		s.expect("a/first", "healthy")
	}
}

func TestCheck(t *testing.T) {
	for field, edit := range map[string]func(*wire.AppApply){
		"select":            func(d *wire.AppApply) { d.Select = nil },
		"select.a b":        func(d *wire.AppApply) { d.Select["a b"] = "c" },
		"config":            func(d *wire.AppApply) { d.Config = "" },
		"config.chek":       func(d *wire.AppApply) { d.Config = `{"command":["x"],"a":1,"chek":{}}` },
		"config.files.../x": func(d *wire.AppApply) { d.Config = `{"command":["x"],"files":{"../x":{"text":""}}}` },
		"config.files.x":    func(d *wire.AppApply) { d.Config = `{"command":["./x"],"files":{"x":{"text":""}}}` },
		"config.command":    func(d *wire.AppApply) { d.Config = `{"command":["./y"],"files":{"x":{"text":""}}}` },
		"rollout.deadline": func(d *wire.AppApply) {
			d.Config = `{"command":["x"],"service":{"name":"x","address":":1","drain":"10m"}}`
		},
		"config.muster_app":     func(d *wire.AppApply) { d.Config = `{"command":["x"],"muster_app":{}}` },
		"rollout.steps":         func(d *wire.AppApply) { d.Rollout.Steps = []string{"1"} },
		"rollout.max_unhealthy": func(d *wire.AppApply) { d.Rollout.MaxUnhealthy = new(0) },
		"rollout.on_failure":    func(d *wire.AppApply) { d.Rollout.OnFailure = "undo" },
	} {
		def := definition("a", "web", "")
		edit(&def)
		if err := Check("web", def); err == nil || wire.AsError(err).Details["field"] != field {
			t.Errorf("%s: %v", field, err)
		}
	}
}

// A record that decodes never makes a decision or a status panic.
func FuzzDecode(f *testing.F) {
	w := newWorld("web", "web")
	for _, version := range []string{"a", "broken"} {
		if err := w.apply(definition(version, "web", "rollback")); err != nil {
			f.Fatal(err)
		}
		for w.step() {
			f.Add(w.app.Encode())
		}
	}
	f.Fuzz(func(_ *testing.T, value []byte) {
		if a, err := Decode(value); err == nil {
			w.app = a
			Decide(a, w.observe())
			w.status()
		}
	})
}
