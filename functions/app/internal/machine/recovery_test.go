package machine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"muster/internal/fleet"
	"muster/wire"
)

// withSecret returns the definition of a version that uses the secret "p".
func withSecret(version, onFailure string) wire.AppApply {
	def := definition(version, "web", onFailure)
	def.Config = wire.Config(`{"command":["web","` + version + `"],"env":{"P":{"secret":"p"}}}`)
	return def
}

// shipped returns a scene with three hives, on which the given versions have become good in turn.
func shipped(t *testing.T, versions ...string) scene {
	s := scene{newWorld("web", "web", "web"), t}
	for _, v := range versions {
		s.must(s.apply(withSecret(v, "rollback")))
		s.settle()
	}
	return s
}

func TestRollback_SkipsRestartsAndKeepsTheSecretsInService(t *testing.T) {
	for _, restartEnds := range []bool{true, false} {
		s := shipped(t, "a", "b")
		s.secret = "s2"
		if s.must(s.restart()); restartEnds {
			s.expect("b/s2 b/s2 b/s2", "healthy")
		} else {
			s.stepUntil("b/s2 b/s2 b/s1")
		}
		s.secret = "s3" // set, but not in service
		if s.must(s.rollBack()); s.app.RollbackTarget() != 1 {
			t.Errorf("the target is version %d", s.app.RollbackTarget())
		}
		s.expect("a/s2 a/s2 a/s2", "healthy")
		s.must(s.rollBackWith(wire.AppRollback{To: 1, OldSecrets: true}))
		s.expect("a/s1 a/s1 a/s1", "healthy")
	}
}

func TestRollback_OfARestartAloneNeedsOldSecrets(t *testing.T) {
	s := shipped(t, "a")
	s.secret = "s2"
	s.must(s.restart())
	s.settle()
	if err := s.rollBack(); err == nil || !strings.Contains(err.Error(), "--old-secrets") {
		t.Errorf("got %v", err)
	}
	s.must(s.rollBackWith(wire.AppRollback{OldSecrets: true}))
	s.expect("a/s1 a/s1 a/s1", "healthy")
}

func TestRollback_ReachesFiveDifferentConfigs(t *testing.T) {
	s := shipped(t, "a", "b", "c", "d", "c", "e", "f")
	for range 6 {
		s.must(s.restart())
		s.settle()
	}
	if err := s.rollBackWith(wire.AppRollback{To: 1}); err == nil || !strings.HasSuffix(err.Error(), "keeps: 13, 12, 6, 5, 4, 2") {
		t.Errorf("got %v", err)
	}
	s.must(s.rollBackWith(wire.AppRollback{To: 2}))
	s.expect("b/s1 b/s1 b/s1", "healthy")
}

func TestRollback_RepeatedIsANoOp(t *testing.T) {
	for name, prepare := range map[string]func(scene){
		"of a good version":   func(s scene) { s.must(s.apply(withSecret("c", "halt"))); s.settle() },
		"of a new version":    func(s scene) { s.must(s.apply(withSecret("c", "halt"))); s.stepUntil("c/s1 b/s1 b/s1") },
		"of a failed version": func(s scene) { s.must(s.apply(withSecret("broken", "halt"))); s.settle() },
		"that ends at once":   func(s scene) { s.must(s.apply(withSecret("broken", "rollback"))); s.settle() },
	} {
		t.Run(name, func(t *testing.T) {
			s := shipped(t, "a", "b")
			prepare(s)
			s.must(s.rollBack())
			for range 5 {
				s.step()
				revision := s.revision
				if s.must(s.rollBack()); s.revision != revision || s.app.RollbackTarget() != 2 {
					t.Fatalf("the repeat changed the app: %s", s.app.Encode())
				}
			}
			s.expect("b/s1 b/s1 b/s1", "healthy")
		})
	}
}

// The old password is revoked, and the restart with the new one fails on h3 for a reason of its own.
func TestRollback_ThatHaltsIsNotCalledRolledBack(t *testing.T) {
	for name, repair := range map[string]func(scene) error{
		"restart":  scene.restart,
		"rollback": scene.rollBack,
		"apply":    func(s scene) error { return s.apply(withSecret("a", "rollback")) },
	} {
		t.Run(name, func(t *testing.T) {
			s := shipped(t, "a")
			s.secret, s.hive("h3").rejects = "s2", "a"
			s.must(s.restart())
			s.expect("a/s2 a/s2 a/s1", "failed: h3 failed; the rollback halted. If version 1's secrets are revoked, run muster app restart web; "+
				"otherwise apply a fix. If the fault is h3's own, first repair it, or take it out: muster declare set h3 web --state offline")
			s.hive("h3").rejects = "s1"
			s.must(repair(s))
			s.expect("a/s2 a/s2 a/s2", "healthy")
		})
	}
}

// The restart has failed on the first hive, so its secret was never in service.
func TestRollback_ThatFailedLetsApplyTakeTheNewestSecrets(t *testing.T) {
	s := shipped(t, "a")
	s.secret, s.hive("h1").rejects = "s2", "a"
	s.must(s.restart())
	s.settle()
	s.app.Candidate.RollbackFailed, s.app.Candidate.RollBack, s.app.Candidate.RolledBack = true, false, false // the model's rollbacks of one hive never halt
	s.hive("h1").rejects = "s1"
	s.must(s.apply(withSecret("a", "rollback")))
	s.expect("a/s2 a/s2 a/s2", "healthy")
}

func TestRollback_ToAVersionThatServesNowhere(t *testing.T) {
	s := running(t, "web")
	s.hive("h1").rejects = "a"
	s.must(s.apply(definition("broken", "web", "rollback")))
	s.expect("a", "failed: the rollback has failed: version 1 serves on no hive (h1: exit status 1)")
	if status := s.status(); !status.Down || strings.Contains(fmt.Sprint(status), "rolled back") {
		t.Errorf("%+v", status)
	}
}

func TestRollback_IsNotCompleteWhileTheFailedHiveIsDown(t *testing.T) {
	s := running(t, "web", "web")
	s.must(s.apply(definition("broken", "web", "rollback")))
	s.hive("h1").rejects = "a"
	s.expect("a a", "failed: the rollback has failed: h1 has not recovered (exit status 1)")
	s.hive("h1").rejects = ""
	s.expect("a a", "failed: rolled back to version 1")
}

func TestRollback_SparesTheLastInstanceOfASupersededVersion(t *testing.T) {
	s := running(t, "web")
	s.must(s.apply(definition("b", "web", "rollback")))
	s.stepUntil("b")
	s.must(s.apply(definition("broken", "web", "rollback")))
	s.expect("b", "failed: h1 still has version 2")
	s.must(s.rollBack())
	s.expect("a", "healthy")
}

// restore pauses the app, while its hives run a version that the record does not know.
func (s scene) restore() {
	s.must(s.update(func(a *App, c Caller) error { a.Pause(restoreID, c.Now); return nil }))
	for _, h := range s.hives {
		h.lost = "newer"
	}
	s.onWrite = func(h *modelHive, w Write) {
		if h.lost != "" && strings.Contains(string(w.Agent.Config), `"restore"`) {
			s.t.Errorf("%s was changed without a rollout: %+v", h.name, w)
		}
	}
}

func TestRestore_ResumingTakesTheNewestSecrets(t *testing.T) {
	for name, resume := range map[string]func(scene) error{
		"resume": scene.resume,
		"apply":  func(s scene) error { return s.apply(withSecret("a", "rollback")) },
	} {
		for _, secret := range []string{"s1", "s2"} {
			t.Run(name+" "+secret, func(t *testing.T) {
				s := shipped(t, "a")
				s.restore()
				s.secret = secret
				s.must(resume(s))
				s.expect(strings.TrimSpace(strings.Repeat("a/"+secret+" ", 3)), "healthy")
			})
		}
	}
}

func TestRestore_ResumingAfterAFailedVersionTakesTheNewestSecrets(t *testing.T) {
	s := shipped(t, "a", "broken")
	s.restore()
	s.secret = "s2"
	s.must(s.resume())
	s.expect("a/s2 a/s2 a/s2", "healthy")
}

func TestRestore_HivesThatTheBackupHasAsStoppedWaitForARollout(t *testing.T) {
	s := shipped(t, "a")
	s.label("h2", "db")
	s.label("h3", "db")
	s.expect("a/s1 offline offline", "healthy")
	s.restore()
	s.label("h2", "web")
	s.label("h3", "web")
	s.must(s.resume())
	s.expect("a/s1 a/s1 a/s1", "healthy")
}

func TestRollback_AbortsARestartWithUnprovenSecrets(t *testing.T) {
	s := shipped(t, "a", "b")
	s.secret, s.hive("h1").rejects = "typo", "typo"
	s.must(s.restart())
	s.execute()
	s.must(s.rollBack())
	s.expect("b/s1 b/s1 b/s1", "healthy")
}

func TestRestore_AdoptsAgentsThatTheBackupLacks(t *testing.T) {
	for _, appExists := range []bool{true, false} {
		s := scene{newWorld("web", "db", "db"), t}
		if appExists {
			s.must(s.apply(definition("a", "web", "halt")))
			s.settle()
		}
		s.restore()
		if !appExists {
			s.app = &App{}
		}
		s.label("h2", "web")
		s.label("h3", "web")
		s.hive("h3").silent = true
		s.must(s.apply(definition("a", "web", "halt")))
		s.expect("a a -", "degraded: h3 is silent: the hive has not reported since the restore")
		s.hive("h3").silent = false
		s.expect("a a a", "healthy")
	}
}

func TestStatus_OfAHiveThatIsNotServingSteadily(t *testing.T) {
	s := running(t, "web", "web")
	for want, edit := range map[string]func(*Hive){
		"degraded: h1 is unhealthy: crashed 3 times in 10 minutes: exit status 2": func(h *Hive) { h.Crashes, h.LastExit = 3, "exit status 2" },
		"healthy: on h1: killed":             func(h *Hive) { h.Notice = "killed" },
		"healthy: ":                          func(h *Hive) { h.Crashes = 2 },
		"updating: h1 is pending: refused":   func(h *Hive) { h.Sync, h.Error, h.Starting = fleet.AgentError, "refused", true },
		"degraded: h1 is unhealthy: refused": func(h *Hive) { h.Sync, h.Error = fleet.AgentError, "refused" },
		"degraded: h1 is unhealthy: late":    func(h *Hive) { h.Sync, h.Error, h.Starting, h.DeclaredFor = fleet.AgentError, "late", true, 1<<62 },
	} {
		o := s.observe()
		edit(&o.Hives[0])
		if got := Status(s.app, o); got.State+": "+got.Message != want || got.Down {
			t.Errorf("%s: %s; want %s", got.State, got.Message, want)
		}
	}
}

// The silent hive may be one that a rollout had stopped before the restore.
func TestRestore_RolloutWaitsBrieflyForSilentHives(t *testing.T) {
	s := shipped(t, "a")
	s.restore()
	s.hive("h1").silent = true
	s.must(s.apply(withSecret("b", "rollback")))
	startsRollout := func(after time.Duration) bool {
		o, a := s.observe(), s.app
		o.Now = a.ChangedAt.Add(after)
		for d := Decide(a, o); d.Save != nil; d = Decide(a, o) {
			a = d.Save
		}
		return a.Rollout != nil
	}
	if early, late := startsRollout(time.Second), startsRollout(reportWait); early || !late {
		t.Errorf("the rollout starts after 1 s: %t; after %v: %t", early, reportWait, late)
	}
}
