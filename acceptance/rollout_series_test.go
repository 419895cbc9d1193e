package acceptance

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"muster/internal/agentconfig"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// Options of rollouts that are expected to succeed, to fail, and to stay under way.
const (
	toSucceed = `"healthy_for":"50ms"`
	toFail    = `"healthy_for":"50ms","deadline":"1s"`
	toLinger  = `"healthy_for":"30m","deadline":"1h"`
)

func webVersion(v int) string { return fmt.Sprintf(`{"web":{"state":"up","config":{"v":%d}}}`, v) }

// startSeriesFixture is startRolloutFixture with hives on which the given versions of web are unhealthy.
func startSeriesFixture(t *testing.T, hives int, bad ...int) (a *fakeFleet, url string) {
	var started atomic.Pointer[fakeFleet]
	a, url, _ = startRolloutFixture(t, hives, func(n int, _ bool, _ time.Duration) string {
		a := started.Load() // its lock is held
		if a != nil && slices.ContainsFunc(bad, func(v int) bool { return a.hives[n].agents["web"].Config == wire.Config(fmt.Sprintf(`{"v":%d}`, v)) }) {
			return "exit status 1"
		}
		return ""
	})
	started.Store(a)
	return a, url
}

// begin starts a rollout, on all hives unless options names some.
func (a *fakeFleet) begin(name, agents, options string) parsedReply {
	a.t.Helper()
	if !strings.Contains(options, `"hives"`) {
		options += `,"all":true`
	}
	return a.request("rollout.start."+name, `{"agents":`+agents+`,`+options+`}`)
}

// await waits until a rollout is in a state.
func (a *fakeFleet) await(name string, want wire.RolloutStage) (s wire.RolloutStatus) {
	a.t.Helper()
	defer func() { a.t.Logf("%+v", s) }()
	natstest.Eventually(a.t, startLimit, fmt.Sprint("rollout ", name, " is ", want), func() bool {
		s = wire.RolloutStatus{}
		a.request("rollout.status."+name, "").mustDecode(a.t, &s)
		return s.State == want
	})
	return s
}

// roll starts a rollout and waits until it is in a state.
func (a *fakeFleet) roll(name, agents, options string, want wire.RolloutStage) wire.RolloutStatus {
	a.t.Helper()
	a.begin(name, agents, options).mustDecode(a.t, &wire.RolloutStarted{})
	return a.await(name, want)
}

func (a *fakeFleet) rollBack(name string) wire.RolloutStatus {
	a.t.Helper()
	a.request("rollout.return."+name, "").mustDecode(a.t, &wire.RolloutStatus{})
	return a.await(name, wire.RolloutReturned)
}

func (a *fakeFleet) unfinished() (names []string) {
	a.t.Helper()
	var list wire.Rollouts
	a.request("rollout.list", `{"limit":1}`).mustDecode(a.t, &list)
	for _, line := range list.Summary.Unfinished {
		names = append(names, line.Rollout)
	}
	return names
}

func (a *fakeFleet) put(bucket, key, value string) {
	a.t.Helper()
	if _, err := a.nc.Request(wire.KeySubject(bucket, key), []byte(value), startLimit); err != nil {
		a.t.Fatal(err)
	}
}

func TestRollout_ConsecutiveFailuresShareOneBudget(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		a, _ := startSeriesFixture(t, 4, 2, 3, 4, 5)
		a.roll("v2", webVersion(2), toFail+`,"hives":["h00002"]`, wire.RolloutHalted)
		a.roll("again", webVersion(2), toFail, wire.RolloutHalted)
		a.checkVersions("1121")
		a.roll("v3", webVersion(3), toFail, wire.RolloutHalted)
		a.checkVersions("1131")

		// The unhealthy hive is remembered when its rollout is gone.
		a.request("rollout.cancel.v3", "").mustDecode(t, &wire.RolloutStatus{})
		a.request("rollout.remove.v3", "").mustDecode(t, &wire.RolloutRemoved{})
		a.roll("v4", webVersion(4), toFail, wire.RolloutHalted)
		a.checkVersions("1141")

		// It also counts for a rollout that is resumed, although that one can no longer change it.
		a.await("again", wire.RolloutSuperseded)
		a.request("rollout.resume.again", "").mustDecode(t, &wire.RolloutStatus{})
		a.await("again", wire.RolloutSuperseded)
		a.checkVersions("1141")

		a.begin("v6", webVersion(6), toSucceed+`,"exclude":["h2"]`).mustFailWith(t, wire.InvalidRequest)
		a.roll("v6", webVersion(6), toSucceed+`,"exclude":["h00002"]`, wire.RolloutDone)
		a.checkVersions("6646")
		a.roll("v7", webVersion(7), toSucceed, wire.RolloutDone)
		a.checkVersions("7777")
		natstest.Eventually(t, startLimit, "no rollout is flagged", func() bool { return a.unfinished() == nil })

		// Once it has recovered, it takes its turn in order of name.
		a.roll("v5", webVersion(5), toFail, wire.RolloutHalted)
		a.checkVersions("5777")
	})
}

func TestRollout_LaterOneSupersedes(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		a, url := startSeriesFixture(t, 2, 5)
		const v5, v6 = `{"web":{"state":"up","config":{"v":5}},"db":{"state":"up"}}`, `{"web":{"state":"up","config":{"v":6}},"db":{"state":"up"}}`
		a.roll("v5", v5, toFail, wire.RolloutHalted)

		// Neither a rollout of its other agent nor a failed repeat supersedes it.
		a.roll("db-too", `{"db":{"state":"paused"}}`, toSucceed, wire.RolloutDone)
		a.roll("repeat", webVersion(5), toFail, wire.RolloutHalted)
		a.rollBack("repeat")
		a.await("v5", wire.RolloutHalted)
		a.rollBack("db-too")

		a.roll("v6", v6, toSucceed+`,"deadline":"5s"`, wire.RolloutDone)
		if s := a.await("v5", wire.RolloutSuperseded); !strings.HasPrefix(s.Message, "superseded by v6; h00000 failed") || a.unfinished() != nil {
			t.Errorf("%+v; unfinished: %v", s, a.unfinished())
		}
		if code := launch(t, "watch", "rollout", "v5", "--nats", url).waitExit(startLimit); code != 4 {
			t.Errorf("watch exits with %d", code)
		}
		for _, op := range []string{"return", "resume"} {
			if e := a.request("rollout."+op+".v5", "").mustFailWith(t, wire.RolloutState); !strings.Contains(e.Message, "by v6") {
				t.Errorf("%s: %s", op, e.Message)
			}
		}
		// The rollback breaks the first hive again, and so stops no other.
		a.request("rollout.return.v6", "").mustDecode(t, &wire.RolloutStatus{})
		if s := a.await("v6", wire.RolloutHalted); !strings.HasPrefix(s.Message, "the rollback halted, and left the change on h00001: h00000 did not recover") {
			t.Errorf("%+v", s)
		}
		a.checkVersions("56")

		// A later rollout keeps the agents that it names, even where it changed nothing.
		a.roll("db", `{"db":{"state":"up"}}`, toSucceed+`,"hives":["h00000"]`, wire.RolloutDone)
		if s := a.rollBack("v5"); !strings.Contains(s.Message, "skipped agents on h00000 because they were changed") {
			t.Errorf("%+v", s)
		}
		a.rollBack("v6")
		if a.checkVersions("11"); a.request("declare.view.h00000", "").mustSucceed(t).Agents["db"].State != wire.Up {
			t.Error("the rollback of v5 undid rollout db")
		}
	})
}

func TestRollout_RollsBackByValue(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, _ := startSeriesFixture(t, 3)
		const healthyFor = 300 * time.Millisecond
		a.roll("v3", webVersion(3), `"healthy_for":"300ms"`, wire.RolloutDone)
		a.roll("v4", webVersion(4), `"healthy_for":"300ms"`, wire.RolloutDone)
		a.rollBack("v4")
		if s := a.rollBack("v3"); s.Back != 3 || s.Message != "" {
			t.Errorf("%+v", s)
		}
		a.checkVersions("111")
		a.checkPacing(4, 1, healthyFor)

		a.roll("v5", webVersion(5), toSucceed, wire.RolloutDone)
		changed := a.request("declare.view.h00000", "").mustSucceed(t).Revision
		a.request("declare.set.h00000.web", stateBody("offline")).mustSucceed(t)
		a.request("declare.set.h00000.web", stateBody("up")).mustSucceed(t)
		a.request("declare.undo.h00000", fmt.Sprintf(`{"revision":%d}`, changed)).mustFailWith(t, wire.Overtaken)
		a.request("declare.set.h00001.web", `{"config":{"v":9}}`).mustSucceed(t)
		if s := a.rollBack("v5"); s.Back != 2 || s.LeftAlone != 1 || s.Message != "skipped agents on h00001 because they were changed after the rollout" {
			t.Errorf("%+v", s)
		}
		a.checkVersions("191")

		// A hive that was skipped for a later rollout is rolled back once that rollout has been
		// rolled back.
		a.roll("v6", webVersion(6), toSucceed, wire.RolloutDone)
		a.roll("v7", webVersion(7), toSucceed+`,"hives":["h00000"]`, wire.RolloutDone)
		for range 2 {
			a.rollBack("v6")
			a.checkVersions("791")
		}
		a.rollBack("v7")
		if s := a.rollBack("v6"); s.Back != 3 || s.Message != "" {
			t.Errorf("%+v", s)
		}
		a.checkVersions("191")
	})
}

func TestRollout_PatchKeepsStatesAndAddresses(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, url := startSeriesFixture(t, 4)
		declare := func(n int, state string, version int) string {
			config := fmt.Sprintf(`{"env":{"V":%d},"service":{"address":"10.0.0.%d:80"}}`, version, n)
			return fmt.Sprintf(`{"state":%q,"config":%s}`, state, config)
		}
		states := []string{"up", "offline", "up", "up"}
		for n, version := range []int{1, 1, 1, 2} {
			a.request("declare.set."+fakeHiveName(n)+".api", declare(n, states[n], version)).mustSucceed(t)
		}
		for _, agents := range []string{`{"api":` + declare(0, "up", 2) + `}`, `{"api":{"patch":{"service":{"address":"10.0.0.9:80"}}}}`} {
			if e := a.begin("v2", agents, toSucceed).mustFailWith(t, wire.InvalidRequest); !strings.Contains(e.Message, `"address":":PORT"`) {
				t.Error(e.Message)
			}
		}
		const patch = `{"api":{"patch":{"env":{"V":2}}}}`
		a.begin("v2", strings.Replace(patch, "api", "ipa", 1), toSucceed).mustFailWith(t, wire.InvalidRequest)

		dry := launch(t, "rollout", "start", "v2", "--nats", url, "--all", "--agents", patch, "--steps", "1,100%", "--dry-run", "-o", "table")
		if code := dry.waitExit(startLimit); code != 0 || !strings.Contains(dry.out.String(), "config.env.V 1 → 2") ||
			!strings.Contains(dry.out.String(), "3 hives would change, 1 unchanged") {
			t.Errorf("the dry run exits with %d: %s%s", code, dry.out, dry.err)
		}
		if got := a.begin("v2", `{"api":{"patch":{"comand":["x"]}}}`, `"dry_run":true`); !strings.Contains(string(got.raw), "did you mean") {
			t.Errorf("the dry run should warn of the typo: %s", got.raw)
		}
		a.request("rollout.status.v2", "").mustFailWith(t, wire.RolloutNotFound)

		expect := func(versions ...int) {
			t.Helper()
			for n, version := range versions {
				if got := a.request("declare.set."+fakeHiveName(n)+".api", declare(n, states[n], version)).mustSucceed(t); got.Changed {
					t.Errorf("%s was not %s", fakeHiveName(n), declare(n, states[n], version))
				}
			}
		}
		if s := a.roll("v2", patch, toSucceed+`,"steps":[1,"100%"]`, wire.RolloutDone); s.Done != 4 {
			t.Errorf("%+v", s)
		}
		expect(2, 2, 2, 2)
		a.rollBack("v2")
		expect(1, 1, 1, 2)

		// A config that differs only in the order of its keys is no change.
		reordered := `{"api":{"config":{"service":{"address":"10.0.0.0:80"},"env":{"V":1}}}}`
		if s := a.roll("same", reordered, toSucceed+`,"hives":["h00000"]`, wire.RolloutDone); s.Done != 1 {
			t.Errorf("%+v", s)
		}
	})
}

// The simulated hives report no features, like those of older releases.
func TestRollout_SkipsHivesThatLackAFeature(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, _ := startSeriesFixture(t, 2)
		s := a.roll("v2", `{"web":{"patch":{"command":["sleep",900]}}}`, toSucceed, wire.RolloutHalted)
		if s.LeftAlone != 2 || !strings.HasPrefix(s.Worst[0].Error, "upgrade this hive") {
			t.Errorf("%+v", s)
		}
		a.checkVersions("11")

		// Upgraded hives get the change, unless they were changed in the meantime.
		a.request("declare.set.h00000.web", `{"config":{"v":9}}`).mustSucceed(t)
		a.mu.Lock()
		for i := range a.hives {
			a.hives[i].features, a.hives[i].nextReport = agentconfig.Features(), time.Now()
		}
		a.mu.Unlock()
		natstest.Eventually(t, startLimit, "the upgrade is noticed", func() bool { return a.await("v2", wire.RolloutHalted).LeftAlone < 2 })
		a.request("rollout.resume.v2", "").mustDecode(t, &wire.RolloutStatus{})
		if s := a.await("v2", wire.RolloutDone); s.Done != 1 || s.LeftAlone != 1 {
			t.Errorf("%+v", s)
		}
		a.checkVersions("9")
	})
}

func TestRollout_AnOfflineAgentIsNoCanary(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, _ := startSeriesFixture(t, 4, 2)
		a.request("declare.set.h00000.web", stateBody("offline")).mustSucceed(t)
		const steps = `,"steps":[1,"100%"],"max_off":3`
		a.roll("v2", `{"web":{"patch":{"v":2}}}`, toFail+steps, wire.RolloutHalted)
		a.checkVersions("1211")
		a.roll("v3", `{"web":{"patch":{"v":3}}}`, toSucceed+steps, wire.RolloutDone)
		a.checkVersions("3333")
	})
}

func TestRollout_ManyStartAtOnce(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		const hives = 32
		a, _ := startSeriesFixture(t, hives)
		var starts sync.WaitGroup
		for n := range hives {
			starts.Go(func() {
				body := fmt.Sprintf(`{"agents":%s,"hives":[%q],%s}`, webVersion(2), fakeHiveName(n), toLinger)
				if got, err := tryRequest(a.nc, time.Minute, fmt.Sprint("muster.rollout.start.r", n), body, wire.HeaderTimeout, "50s"); err != nil || got.failure != nil {
					t.Errorf("start %d: %v %s", n, err, got.raw)
				}
			})
		}
		starts.Wait()
	})
}
