package machine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"muster/internal/agentconfig"
	"muster/internal/testing/property"
	"muster/internal/testing/tier"
	"muster/wire"
)

// modelRun is a run on its hive. It fails if its command or config contains "fails", and keeps running
// while the world's commands hang.
type modelRun struct {
	hive    string
	request wire.RunRequest
	reply   wire.RunReply
}

// answer executes a request to a hive.
func (w *world) answer(r RunRequest) (reply wire.RunReply, problem string) {
	run := w.runs[r.ID]
	switch h := w.hive(r.Hive); {
	case h.silent:
		return reply, "no reply"
	case run == nil && r.Step != wire.RunStepPrepare:
		return wire.RunReply{State: wire.RunUnknown}, ""
	case run == nil:
		run = &modelRun{r.Hive, r.RunRequest, wire.RunReply{State: wire.RunPending, Prepared: true}}
		w.runs[r.ID] = run
	case run.reply.State != wire.RunPending && run.reply.State != wire.RunRunning:
	case r.Step == wire.RunStepCancel:
		run.reply = wire.RunReply{State: wire.RunFailed, Cancelled: true}
	case r.Step == wire.RunStepWatch && run.reply.State == wire.RunPending:
		run.reply = wire.RunReply{State: wire.RunFailed, Detail: "it did not start in time"}
	case r.Step == wire.RunStepStart && run.reply.State == wire.RunPending:
		run.reply, w.commands = wire.RunReply{State: wire.RunRunning}, append(w.commands, run)
	case run.reply.State == wire.RunPending, w.hang:
	case strings.Contains(fmt.Sprint(run.request.Command, cmp.Or(run.request.Config, h.agent.Config)), "fails"):
		run.reply = wire.RunReply{State: wire.RunFailed, ExitCode: new(1), Detail: "exit status 1"}
	default:
		run.reply = wire.RunReply{State: wire.RunSucceeded, ExitCode: new(0)}
	}
	return run.reply, ""
}

// pass lets time pass in steps of up to five seconds.
func (s scene) pass(d time.Duration) {
	for end := s.now.Add(d); s.now.Before(end); s.now = s.now.Add(min(d, 5*time.Second)) {
		for before := ""; before != fmt.Sprint(s.revision, s.lastRev, len(s.rollouts), s.app.Runs); {
			before = fmt.Sprint(s.revision, s.lastRev, len(s.rollouts), s.app.Runs)
			s.step()
			s.step()
		}
	}
}

func (s scene) expectNow(hives, state string, commands int) {
	s.t.Helper()
	got := s.status()
	state, message, _ := strings.Cut(state, ": ")
	if s.summary() != hives || got.State != state || !strings.Contains(got.Message, message) || len(s.commands) != commands {
		s.t.Fatalf("got %q, %s: %s, %d commands\nwant %q, %s: %s, %d", s.summary(), got.State, got.Message, len(s.commands), hives, state, message, commands)
	}
}

func (s scene) startRun(r wire.AppRunStart) error {
	return s.update(func(a *App, c Caller) error { return a.StartRun(r, s.observe(), c) })
}

func (s scene) cancelRun(n int) {
	s.must(s.update(func(a *App, c Caller) error { return a.CancelRun(n, c) }))
}

func withRelease(version string) wire.AppApply {
	def := definition(version, "web", "rollback")
	def.Release = []string{"migrate"}
	return def
}

func TestRelease_RunsOnceBeforeEachNewConfig(t *testing.T) {
	s := scene{newWorld("web", "web"), t}
	s.hang = true
	s.must(s.apply(withRelease("a")))
	s.pass(time.Minute)
	s.expectNow("offline offline", "updating: run 1 on h1 is still running", 1)
	s.must(s.restart()) // takes over the release
	s.hang = false
	s.pass(time.Minute)
	s.expectNow("a a", "healthy", 1)

	s.must(s.apply(withRelease("fails")))
	s.pass(time.Minute)
	s.expectNow("a a", "failed: version 3 reached no hive, because of its release command: run 2 on h1 failed: exit status 1", 2)
	s.must(s.apply(withRelease("b")))
	s.pass(time.Minute)
	for _, change := range []func() error{s.restart, s.rollBack, func() error { return s.apply(withRelease("a")) }} {
		s.must(change())
		s.pass(time.Minute)
	}
	s.expectNow("a a", "healthy", 3)
}

func TestRelease_CannotBeSkippedByARestart(t *testing.T) {
	s := scene{newWorld("web"), t}
	s.must(s.apply(withRelease("fails")))
	s.pass(time.Minute)
	if s.restart() == nil {
		t.Error("a restart could skip or repeat the release")
	}
	s.must(s.apply(withRelease("fails")))
	s.must(s.restart()) // before the release has started
	s.pass(time.Minute)
	s.expectNow("offline", "failed: version 3 reached no hive", 2)
}

func TestRelease_FailureLeavesASupersededVersionAlone(t *testing.T) {
	s := running(t, "web", "web", "web")
	s.must(s.apply(withRelease("b")))
	s.stepUntil("b a a")
	s.must(s.apply(withRelease("fails")))
	s.execute()
	hives := s.summary()
	for range 20 {
		s.execute()
	}
	s.pass(time.Minute)
	s.expectNow(hives, "failed: version 3 reached no hive", 2)
}

func TestRelease_AQueuedVersionFailsWithAnUnknownOne(t *testing.T) {
	s := running(t, "web", "web")
	s.hang = true
	s.must(s.apply(withRelease("b")))
	s.pass(time.Second)
	s.must(s.apply(withRelease("c")))
	s.hive("h1").silent = true
	s.pass(time.Minute)
	s.expectNow("a a", "failed: version 3 reached no hive, because of its release command: run 1 on h1 has an unknown outcome", 1)
}

func TestRelease_SurvivesAnOutageOfTheNodes(t *testing.T) {
	s := running(t, "web")
	s.hang = true
	s.must(s.apply(withRelease("b")))
	s.pass(time.Second)
	s.hive("h1").silent, s.hang = true, false
	s.pass(time.Second)
	s.now = s.now.Add(time.Hour)
	s.pass(5 * time.Second) // the hive has yet to reconnect
	s.hive("h1").silent = false
	s.pass(time.Minute)
	s.expectNow("b", "healthy", 1)
}

func TestRun_DoesNotStartAfterItWasUnknown(t *testing.T) {
	s := running(t, "web")
	s.must(s.startRun(wire.AppRunStart{Command: []string{"ls"}}))
	for !s.app.Runs[0].Allowed {
		s.step()
	}
	s.hive("h1").silent = true
	s.pass(time.Minute)
	s.hive("h1").silent = false
	if s.pass(time.Minute); len(s.commands) > 0 || s.app.Runs[0].State != wire.RunFailed {
		t.Errorf("the run is %+v", s.app.Runs[0])
	}
}

func TestRelease_WaitsForAnEarlierOne(t *testing.T) {
	s := running(t, "web", "web")
	s.hang = true
	s.must(s.apply(withRelease("b")))
	s.pass(time.Second)
	s.must(s.apply(withRelease("c")))
	s.pass(time.Hour / 4)
	s.expectNow("a a", "updating: version 3 waits for its release command: run 1", 1)
	s.hang = false
	s.pass(time.Minute)
	s.expectNow("c c", "healthy", 2)
}

func TestRelease_OfADeadHiveIsUnknownAndNotRepeated(t *testing.T) {
	s := running(t, "web", "web")
	s.hang = true
	s.must(s.apply(withRelease("b")))
	s.pass(time.Second)
	s.hive("h1").silent, s.hang = true, false
	s.pass(time.Hour / 4)
	s.expectNow("a a", "failed: run 1 on h1 has an unknown outcome", 1)
	s.hive("h1").silent = false
	s.pass(time.Minute)
	s.expectNow("a a", "failed: Since then, run 1 on h1 succeeded", 1)
	s.must(s.apply(withRelease("b")))
	s.pass(time.Minute)
	s.expectNow("b b", "healthy", 1)
}

func scheduled(t *testing.T, version string) scene {
	s := scene{newWorld("web", "web"), t}
	s.applyScheduled(version)
	return s
}

func (s scene) applyScheduled(version string) {
	def := definition(version, "web", "rollback")
	def.Schedule = "*/10 * * * *"
	s.must(s.apply(def))
	s.pass(time.Minute)
}

func TestSchedule_AFailureNeedsAttentionUntilARunSucceeds(t *testing.T) {
	s := scheduled(t, "a")
	s.pass(20 * time.Minute)
	s.expectNow("a a", "healthy", 2)
	s.applyScheduled("fails")
	s.pass(10 * time.Minute)
	s.applyScheduled("a")
	for range 2 * keptRuns {
		s.must(s.startRun(wire.AppRunStart{Command: []string{"ls"}}))
		s.pass(time.Second)
	}
	s.expectNow("a a", "degraded: run 3 on h1 failed: exit status 1. To try again now: muster app run web", 23)
	s.must(s.startRun(wire.AppRunStart{}))
	s.pass(time.Second)
	s.expectNow("a a", "healthy", 24)
}

func TestSchedule_RunsDoNotOverlap(t *testing.T) {
	s := scheduled(t, "a")
	s.hang = true
	s.pass(30 * time.Minute)
	s.expectNow("a a", "degraded: run 2 was missed: since 2026-01-01T00:20:00Z, run 1 on h1 is still running. To go on without that run: muster app cancel web 1", 1)
	if err := s.startRun(wire.AppRunStart{}); err == nil {
		t.Error("a user could start a second run")
	}
	s.hive("h1").silent, s.hang = true, false
	s.pass(35 * time.Minute)
	s.hive("h1").drained = true
	s.pass(10 * time.Minute)
	s.expectNow("offline a", "degraded: run 1 on h1 has an unknown outcome", 1)
	s.cancelRun(1)
	s.pass(10 * time.Minute)
	s.hive("h1").silent = false
	s.pass(time.Second)
	if s.expectNow("offline a", "healthy", 2); s.commands[1].hive != "h2" || len(s.app.Runs) != 3 || !s.commands[0].reply.Cancelled {
		t.Errorf("the runs are %+v", s.app.Runs)
	}
}

func TestSchedule_AfterAnOutage(t *testing.T) {
	s := scheduled(t, "a")
	s.now = s.now.Add(12 * time.Minute)
	s.pass(time.Second)
	s.expectNow("a a", "healthy", 1) // three minutes late
	s.now = s.now.Add(1000*time.Hour + 3*time.Minute)
	s.expectNow("a a", "degraded: has not started", 1)
	s.pass(time.Second)
	s.expectNow("a a", "degraded: run 2 was missed", 1)
}

func TestRun_EndsWithItsAgentOrApp(t *testing.T) {
	s := running(t, "web", "web")
	s.hang = true
	for _, hive := range []string{"h1", "h2"} {
		s.must(s.startRun(wire.AppRunStart{Command: []string{"ls"}, Hive: hive}))
	}
	s.pass(time.Second)
	s.hive("h1").drained = true
	s.pass(time.Second)
	if r := s.app.run(1); r.Detail != "its agent was set offline" || !s.app.run(2).isActive() || s.startRun(wire.AppRunStart{Command: []string{"ls"}, Hive: "h1"}) == nil {
		t.Errorf("the runs are %+v", s.app.Runs)
	}
	s.must(s.update(func(a *App, c Caller) error { return a.Remove("", c) }))
	if s.pass(time.Minute); s.app.Exists() || !s.commands[1].reply.Cancelled {
		t.Errorf("the app is %s, and its run %+v", s.app.Encode(), s.commands[1])
	}
}

func limited(role string, limit int) wire.AppApply {
	def := definition("a", role, "rollback")
	def.MaxHives = &limit
	return def
}

func TestMaxHives(t *testing.T) {
	s := scene{newWorld("db", "web", "db"), t}
	s.must(s.apply(limited("web", 1)))
	s.settle()
	s.label("h1", "web")
	s.expect("- a -", "healthy: h1 is held back: max_hives is 1, and the app is on h2")
	s.hive("h2").drained = true
	s.expect("- offline -", "waiting: h2 is drained")
	s.hive("h2").drained = false
	s.expect("- a -", "healthy")

	s.hive("h2").silent = true // before it has reported the start
	s.label("h2", "db")
	s.expect("- offline -", "degraded: the app is on h2, which is silent and may still run it")
	s.hive("h2").silent = false
	s.expect("a offline -", "healthy")

	s.must(s.apply(limited("db", 1)))
	s.expect("a offline -", "degraded: without its data: muster hive drain h1")
	s.hive("h1").drained = true
	s.expect("offline a -", "healthy") // h2 has had the agent
	s.must(s.apply(limited("db", 2)))
	s.expect("offline a a", "healthy")
	s.must(s.apply(limited("db", 1)))
	s.expect("offline a a", "degraded: leave the labels only where the data is")
}

func TestDrain_DuringTheFirstRollout(t *testing.T) {
	s := scene{newWorld("web", "web"), t}
	s.must(s.apply(definition("a", "web", "rollback")))
	s.stepUntil("a offline")
	s.hive("h2").drained = true
	for range 5 {
		s.execute()
	}
	if first := (wire.Agent{State: wire.Up, Config: s.app.Candidate.Config}); !agentconfig.AppMustSkip(s.hive("h2").agent, first) {
		t.Error("the rollout would start the drained hive")
	}
	s.expect("a offline", "healthy: h2 is drained")
	s.hive("h2").drained = false
	s.expect("a a", "healthy")
}

// Replicas decide on old data and die at any step, while labels, drains and versions change.
func TestProperty_LimitAndReleases(t *testing.T) {
	tier.Slow(t)
	property.Check(t, func(t *rapid.T) {
		e := &explorer{world: newWorld("web", "web", "db")}
		apply := func(t *rapid.T) {
			def := withRelease(rapid.SampledFrom([]string{"a", "b", "fails"}).Draw(t, "version"))
			def.MaxHives = new(1)
			_ = e.apply(def)
		}
		apply(t)
		check := func(t *rapid.T) {
			up, releases := 0, map[int]bool{}
			for _, r := range e.commands {
				if version := DescribeConfig(r.request.Config).Version; releases[version] {
					t.Fatalf("version %d had two releases", version)
				} else {
					releases[version] = true
				}
			}
			for _, h := range e.hives {
				if h.agent.State != wire.Up {
					continue
				} else if up++; !slices.ContainsFunc(e.commands, func(r *modelRun) bool {
					return r.reply.State == wire.RunSucceeded && fingerprint(r.request.Config) == fingerprint(h.agent.Config)
				}) {
					t.Fatalf("%s has %s, whose release has not succeeded", h.name, h.agent.Config)
				}
			}
			if up > 1 {
				t.Fatalf("the hives are %s: %s", e.summary(), e.app.Encode())
			}
		}
		progress := func(t *rapid.T) {
			for range rapid.IntRange(1, 20).Draw(t, "steps") {
				e.step()
				check(t)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"": check, "apply": apply, "progress": progress, "more progress": progress,
			"restart": func(*rapid.T) { _ = e.restart() },
			"hive": func(t *rapid.T) {
				h := e.drawHive(t)
				h.labels, h.drained = map[string]string{"role": rapid.SampledFrom(roles).Draw(t, "role")}, rapid.IntRange(0, 3).Draw(t, "drained") == 0
			},
			"a replica decides": e.decideLater, "a delayed request arrives": e.deliver, "time passes": e.passTime,
		})
	})
}
