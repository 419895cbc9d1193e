package acceptance

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// The server is upgraded first, as the manual says, and the operator's command last.
func TestReleased_AppAfterServerUpgrade(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := startMixedFleet(t, thirdRelease, 1, "h1", "h2")
	f.ship(f.old, "v1", "first")
	f.ship(f.old, "v2", "first")

	f.replaceNode(f.current, 0)
	f.upgradeHive("h1")
	f.checkHealthy("web")
	for _, c := range []*serverCluster{f.old, f.current} {
		f.command(c, "apply", "-f", f.appFile("web", "v2", quickRollout))
		f.checkReads(c)
	}
	waitApp(t, f.nc, "web", appIs(wire.AppHealthy, 2, 2))
	f.checkHealthy("web")

	f.change(f.old, "rollback", "v1", "first")
	setSecret(t, f.nc, "db", "second")
	f.change(f.old, "restart", "v1", "second")
	f.ship(f.old, "v3", "second")

	// The old hive would ignore stop.timeout, and kill the agent after 10 s.
	applyApp(t, f.nc, "slow", webApp(`{"command":["sleep","600"],"stop":{"timeout":"1m"}}`))
	waitApp(t, f.nc, "slow", func(s *wire.AppStatus) bool {
		return s.Good == 1 && s.Healthy == 1 && s.Counts[wire.AppHiveUnsupported] == 1 && strings.Contains(s.Message, "upgrade this hive")
	})
	if fileExists(f.old.path("h2/agents/slow")) {
		t.Error("the old hive has started a config that it does not support")
	}
	// It would also keep a scheduled command running, and cannot execute a run.
	job := webApp(`{"command":["true"]}`)
	job.Schedule, job.Release = "every 1s", []string{"true"}
	applyApp(t, f.nc, "job", job)
	waitApp(t, f.nc, "job", func(s *wire.AppStatus) bool {
		return s.Counts[wire.AppHiveUnsupported] == 1 && len(s.Runs) > 2 && s.Runs[1].State == wire.RunSucceeded
	})
	if reply := f.request("app.run.web", `{"command":["true"],"hive":"h2"}`); fileExists(f.old.path("h2/agents/job")) || !strings.Contains(reply.failure.Message, "h2 needs an upgrade") {
		t.Errorf("the old hive has started a scheduled app, or a run on it gets %s", reply.raw)
	}
	f.request("app.remove.job", "").mustSucceed(t)
	waitAppGone(t, f.nc, "job")
	f.upgradeHive("h2")
	waitApp(t, f.nc, "slow", appIs(wire.AppHealthy, 1, 2))
	f.checkHealthy("web")
	f.change(f.current, "restart", "v3", "second")
	f.ship(f.current, "v4", "second")
	f.change(f.current, "rollback", "v3", "second")
	f.waitAllHealthy(f.current)
}

// A hive and the operator's command are upgraded before the server.
func TestReleased_AppBeforeServerUpgrade(t *testing.T) {
	tier.Slow(t)
	eachNodeRelease(t, appBeforeServerUpgrade)
}

func appBeforeServerUpgrade(t *testing.T, release string) {
	f := startMixedFleet(t, release, 1, "h1", "h2")
	f.ship(f.old, "v1", "first")
	f.old.writeFile("h1/agents/web/key", "overwritten") // through a hard link, this changes a version 3 hive's cache
	f.upgradeHive("h1")
	f.checkHealthy("web")
	f.checkReads(f.current)

	f.ship(f.current, "v2", "first")
	f.change(f.current, "rollback", "v1", "first")
	set := newProgram(t, "secret", "set", "db", "--context", f.operator)
	set.cmd.Stdin = strings.NewReader("second")
	if set.start(); set.waitExit(startLimit) != 0 {
		t.Fatal("secret set has failed")
	}
	f.change(f.current, "restart", "v1", "second")
	f.command(f.current, "apply", "-f", f.old.writeFile("h2.yaml", "hive: h2\nlabels: {zone: a}\nagents: {db: {state: offline}}\n"))

	// The old server gets a report with a crash in it.
	_ = syscall.Kill(f.old.pid("h1", "web"), syscall.SIGKILL) // the next wait shows the result
	f.wantStart("web", "v1", "second", "h1")
	f.checkHealthy("web")
	f.checkReads(f.old)

	f.command(f.current, "app", "remove", "web")
	f.command(f.current, "watch", "app", "web")
	f.command(f.current, "declare", "apply", "h1", "--agents", "web=destroyed,idle=destroyed")
	waitHive(t, f.nc, "h1", isInSync)
	f.command(f.current, "declare", "remove", "h1", "--confirm", "h1")
	if left := f.old.path("h1/agents/web"); fileExists(left) {
		t.Errorf("%s is left", left)
	}
}

// checkReads runs the commands of c's binary that show the healthy app web.
func (f *mixedFleet) checkReads(c *serverCluster) {
	f.t.Helper()
	for command, want := range map[string]string{
		"app status web -o table": "healthy", "app list -o table": "healthy", "watch app web": "healthy", "declare status h1 -o table": "web",
		"rollout list -o table": "app-web-v", "secret list -o table": "db", "file list": `"sha256"`, "logs h1 web": "started", "logs h2 web": "started",
	} {
		if out := f.command(c, strings.Fields(command)...); !strings.Contains(out, want) {
			f.t.Errorf("muster %s lacks %q:\n%s", command, want, out)
		}
	}
	f.waitAllHealthy(c)
}

// In a mixed cluster, an older node may take over what a newer one has written, and the reverse. One node that
// changes its binary makes that happen every time.
func TestReleased_AppBetweenOldAndNewNodes(t *testing.T) {
	tier.Slow(t)
	eachNodeRelease(t, appBetweenOldAndNewNodes)
}

func appBetweenOldAndNewNodes(t *testing.T, release string) {
	f := startMixedFleet(t, release, 1, "h1", "h2")
	f.ship(f.old, "v1", "first")
	f.replaceNode(f.current, 0)
	f.ship(f.current, "v2", "first")
	f.ship(f.current, "v3", "first")
	f.replaceNode(f.old, 0)
	f.checkHealthy("web")
	f.change(f.old, "rollback", "v2", "first")
	f.ship(f.old, "v4", "first")
	f.replaceNode(f.current, 0)
	f.checkHealthy("web")
	f.change(f.current, "rollback", "v2", "first")
}

// A hive that is upgraded during an outage starts its agent from the files and secrets in its old store.
func TestReleased_HiveStartsOfflineFromItsStore(t *testing.T) {
	tier.Slow(t)
	eachNodeRelease(t, hiveStartsOfflineFromItsStore)
}

func hiveStartsOfflineFromItsStore(t *testing.T, release string) {
	f := startMixedFleet(t, release, 1, "h1")
	f.ship(f.old, "v1", "first")
	f.old.stop(0, syscall.SIGTERM)
	terminate(f.hives["h1"])
	killAgentsIn(f.old.path("h1"))
	stopped := time.Now()
	f.current.startHive("h1", "--offline-start")
	f.wantStart("web", "v1", "first", "h1")
	f.current.start(0).waitReady()
	f.waitReport("h1", stopped)

	notice := ""
	if release == thirdRelease { // it kept no digests with which to verify its cached secrets
		notice = "secret db could not be fetched again"
	}
	f.checkHealthyWithNotice("web", notice)
}

// Each app is at another stage of a rollout of v2 when the server and the hives are upgraded.
func TestReleased_AppRolloutsContinueAfterUpgrade(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	f := startMixedFleet(t, thirdRelease, 1, "h1", "h2")
	block := func(app, version string) {
		if err := os.WriteFile(f.blocker(app, version), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	apps := []struct{ name, rollout string }{
		{"halted", "deadline: 2s"}, {"returning", quickRollout}, {"running", quickRollout}, {"failing", "deadline: 15s, on_failure: rollback"},
	}
	for _, app := range apps {
		f.command(f.old, "apply", "--detach", "-f", f.appFile(app.name, "v1", quickRollout))
	}
	for _, app := range apps {
		f.wantStart(app.name, "v1", "first", "h1", "h2")
		f.checkHealthy(app.name)
	}
	canary, other := map[string]string{}, map[string]string{}
	for _, app := range apps {
		block(app.name, "v2")
		f.command(f.old, "apply", "--detach", "-f", f.appFile(app.name, "v2", app.rollout))
		natstest.Eventually(t, clusterLimit, "a hive starts v2 of "+app.name, func() bool {
			for hive, second := range map[string]string{"h1": "h2", "h2": "h1"} {
				if len(readLines(t, f.old.path(hive+"/agents/"+app.name+"/starts"))) > 1 {
					canary[app.name], other[app.name] = hive, second
				}
			}
			return canary[app.name] != ""
		})
		f.wantStart(app.name, "v2", "first", canary[app.name])
	}
	block("returning", "v1")
	f.command(f.old, "app", "rollback", "returning")
	f.wantStart("returning", "v1", "first", canary["returning"])
	hasFailed := func(s *wire.AppStatus) bool { return s.State == wire.AppFailed }
	waitApp(t, f.nc, "halted", hasFailed)

	f.old.stop(0, syscall.SIGKILL)
	f.current.start(0).waitReady()
	f.upgradeHive("h1")
	f.upgradeHive("h2")
	for _, file := range []string{f.blocker("running", "v2"), f.blocker("returning", "v1")} {
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
	waitApp(t, f.nc, "halted", hasFailed)
	f.checkStarts("halted")
	f.command(f.current, "app", "rollback", "halted")

	f.wantStart("running", "v2", "first", other["running"])
	f.checkHealthy("running")
	f.wantStart("halted", "v1", "first", canary["halted"])
	f.wantStart("failing", "v1", "first", canary["failing"])
	for _, app := range []string{"halted", "returning", "failing"} {
		waitApp(t, f.nc, app, func(s *wire.AppStatus) bool { return s.State != wire.AppRollingBack && s.Good == 1 && s.Healthy == 2 })
		f.checkStarts(app)
	}
}
