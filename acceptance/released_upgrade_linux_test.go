package acceptance

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// releasedFleet is a replica and three hives of a release, serving v1 of webapp.
type releasedFleet struct {
	*webFleet
	replica *program
}

// eachReleasedFleet runs a test with a fleet of each release that has rollouts.
func eachReleasedFleet(t *testing.T, test func(*testing.T, releasedFleet)) {
	t.Parallel()
	for _, release := range releasesFrom(secondRelease) {
		t.Run(release, func(t *testing.T) { test(t, startReleasedFleet(t, release)) })
	}
}

func startReleasedFleet(t *testing.T, release string) releasedFleet {
	t.Parallel()
	file := buildReleased(t, release)
	f := releasedFleet{webFleet: newWebFleet(t, startServers(t, 1)[0].url, 3)}
	f.replica = launchReleased(t, file, "serve", "--nats", f.url, "--http", "127.0.0.1:0")
	f.replica.waitReady()
	for _, h := range f.hives {
		h.process = newProgram(t, "hive", "--nats", f.url, "--name", h.name, "--run", "--store", h.store, "--look-every", webCheckEvery.String())
		h.process.cmd.Path = file
		if release == secondRelease {
			h.process.cmd.Env = append(h.process.cmd.Env, "MUSTER_ADDRESS="+h.address) // its agents inherit this
		} else {
			h.process.cmd.Args = append(h.process.cmd.Args, "--address", h.address)
		}
		h.process.start()
		f.request("declare.set."+h.name+".web", f.plainAgent("v1")).mustSucceed(t)
		f.request("declare.label."+h.name, `{"labels":{"tier":"web"}}`).mustSucceed(t)
	}
	f.waitAllServing("v1")
	return f
}

// plainAgent uses only what the second release supports. Its keys are not sorted.
func (f releasedFleet) plainAgent(version string) string {
	return fmt.Sprintf(`{"state":"up","config":{"env":{"VERSION":%q,"PORT":"%d"},"command":[%q]}}`, version, f.port, f.app)
}

func (f releasedFleet) startRollout(name, agent, options string) {
	f.t.Helper()
	f.askNewReplica("rollout.start."+name, `{"select":{"tier":"web"},"agents":{"web":`+agent+`},`+options+`}`)
}

// askNewReplica repeats a request until it reaches a replica that accepts it.
func (f releasedFleet) askNewReplica(op, body string) {
	f.t.Helper()
	a := f.request(op, body)
	for tries := 0; a.failure != nil && tries < 60; tries++ {
		a = f.request(op, body)
	}
	a.mustSucceed(f.t)
}

func (f releasedFleet) wantRollout(name string, want wire.RolloutStage) {
	f.t.Helper()
	if s := f.waitRollout(name); s.State != want {
		f.t.Fatalf("rollout %s should be %s: %+v", name, want, s)
	}
}

// waitChanged waits until a process of the version runs on some hive.
func (f releasedFleet) waitChanged(version string) {
	f.t.Helper()
	natstest.Eventually(f.t, startLimit, "a hive runs "+version, func() bool {
		return strings.Contains(fmt.Sprint(f.hives[0].apps(), f.hives[1].apps(), f.hives[2].apps()), version)
	})
}

func (f releasedFleet) waitAllServing(version string) {
	f.t.Helper()
	for _, h := range f.hives {
		h.waitServing(version)
	}
}

func terminate(p *program) {
	p.t.Helper()
	if p.signal(syscall.SIGTERM); p.waitExit(startLimit) != 0 {
		p.t.Errorf("process ended with %s", p.cmd.ProcessState)
	}
}

func (h *webHive) upgrade() {
	terminate(h.process)
	stopped := time.Now()
	h.start()
	natstest.Eventually(h.fleet.t, startLimit, "the upgraded hive reports", func() bool { return h.status().ReportedAt.After(stopped) })
}

func TestReleased_HiveStoreKeepsRunningAgents(t *testing.T) {
	tier.Slow(t)
	eachReleasedFleet(t, hiveStoreKeepsRunningAgents)
}

func hiveStoreKeepsRunningAgents(t *testing.T, f releasedFleet) {
	terminate(f.replica)
	serveProcess(t, f.url)
	h := f.hives[0]
	before, data := h.apps(), filepath.Join(h.store, "agents", "web", "data")
	if err := os.WriteFile(data, []byte("kept"), 0o600); err != nil {
		t.Fatal(err)
	}
	unchanged := func(after string) {
		t.Helper()
		if now := h.apps(); !maps.Equal(now, before) || !fileExists(data) {
			t.Fatalf("after %s the processes are %v, want %v; data exists: %t", after, now, before, fileExists(data))
		}
	}
	h.upgrade()
	h.waitServing("v1")
	unchanged("the upgrade")

	sorted := fmt.Sprintf(`{"state":"up","config":{"command":[%q],"env":{"PORT":"%d","VERSION":"v1"}}}`, f.app, f.port)
	openBucket(t, f.nc, wire.BucketWanted).put(h.name, `{"agents":{"web":`+sorted+`}}`)
	h.waitServing("v1")
	unchanged("sorting the keys")

	f.request("declare.set.h1.web", f.agent("v2-typo")).mustSucceed(t)
	natstest.Eventually(t, startLimit, "the typo is reported", func() bool { return h.status().Agents["web"].Error != "" })
	unchanged("a typo")

	f.request("declare.set.h1.web", stateBody("offline")).mustSucceed(t)
	h.waitServing("")
}

// A hive of the second release would stop its working process and start a missing program.
func TestReleased_HiveGetsNoAppWithFiles(t *testing.T) {
	tier.Slow(t)
	f := startReleasedFleet(t, secondRelease)
	terminate(f.replica)
	serveProcess(t, f.url)
	f.hives[0].upgrade()
	old, before := f.hives[1], f.hives[1].apps()
	def := webApp(fmt.Sprintf(`{"command":[%q],"env":{"VERSION":"v2","PORT":"%d"},"files":{"f":{"text":"x"}}}`, f.app, f.port))
	def.Select = map[string]string{"tier": "web"}
	applyApp(t, f.nc, "web", def)
	waitApp(t, f.nc, "web", func(s *wire.AppStatus) bool {
		return s.State == wire.AppDegraded && s.Good == 1 && s.Counts[wire.AppHiveUnsupported] == 2 && strings.Contains(s.Message, "upgrade this hive")
	})
	if f.hives[0].waitServing("v2"); !maps.Equal(old.apps(), before) {
		t.Errorf("the processes on the old hive were %v, and are %v", before, old.apps())
	}
	f.request("declare.logs.h2.web", "").mustFailWith(t, wire.InvalidRequest)

	// The hive was declared by hand, so only a new version replaces its config.
	old.upgrade()
	f.request("app.restart.web", "").mustSucceed(t)
	old.waitServing("v2")
}

func TestReleased_RolloutContinuesAfterUpgrade(t *testing.T) {
	tier.Slow(t)
	eachReleasedFleet(t, rolloutContinuesAfterUpgrade)
}

func rolloutContinuesAfterUpgrade(t *testing.T, f releasedFleet) {
	f.startRollout("v2", f.plainAgent("v2"), `"steps":["1","100%"],"healthy_for":"2s"`)
	f.waitChanged("v2")
	f.replica.signal(syscall.SIGKILL)
	f.replica.waitExit(startLimit)
	serveProcess(t, f.url)
	f.hives[0].upgrade()
	f.hives[1].upgrade()
	f.wantRollout("v2", wire.RolloutDone)
	f.waitAllServing("v2")
	for _, h := range f.hives {
		var history wire.History
		if f.request("declare.history."+h.name, "").mustDecode(t, &history); len(history.Changes) != 2 {
			t.Errorf("%s should have been changed once: %+v", h.name, history)
		}
	}
	f.request("rollout.return.v2", "").mustSucceed(t)
	f.wantRollout("v2", wire.RolloutReturned)
	f.waitAllServing("v1")
	f.waitFindings()
}

func TestReleased_HiveWithoutAFeatureIsSkipped(t *testing.T) {
	tier.Slow(t)
	f := startReleasedFleet(t, secondRelease)
	terminate(f.replica)
	serveProcess(t, f.url)
	f.hives[1].upgrade()
	f.hives[2].upgrade()
	old := f.hives[0]
	revision := old.status().Revision

	f.startRollout("v2", f.agent("v2"), `"healthy_for":"1s"`)
	if s := f.waitRollout("v2"); s.Done != 2 || len(s.Worst) != 1 || !strings.Contains(s.Worst[0].Error, "upgrade this hive") {
		t.Errorf("the rollout should skip and name h1: %+v", s)
	}
	manifest := filepath.Join(t.TempDir(), "h1.json")
	if err := os.WriteFile(manifest, []byte(`{"hive":"h1","agents":{"web":`+f.agent("v2")+`}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	apply := launch(t, "apply", "--nats", f.url, "-f", manifest)
	if apply.waitExit(startLimit) == 0 || !strings.Contains(apply.out.String()+apply.err.String(), "upgrade this hive") {
		t.Error("apply should fail and ask for an upgrade")
	}
	if s := old.status(); s.Revision != revision || old.checkRunning("v1") != nil {
		t.Errorf("h1 should keep revision %d and v1: %+v", revision, s)
	}
}

// An older replica neither drives a patch rollout wrongly nor revives a cancelled one.
func TestReleased_ReplicaBesideNewRollouts(t *testing.T) {
	tier.Slow(t)
	eachReleasedFleet(t, replicaBesideNewRollouts)
}

func replicaBesideNewRollouts(t *testing.T, f releasedFleet) {
	current := serveProcess(t, f.url)
	for _, h := range f.hives {
		h.upgrade()
	}
	f.startRollout("bad", `{"patch":{"env":{"FAULT":"crash"}}}`, `"healthy_for":"2s","deadline":"4s"`)
	f.wantRollout("bad", wire.RolloutHalted) // its deadline runs although both replicas get the record
	f.startRollout("cancelled", f.plainAgent("v9"), `"healthy_for":"1h","deadline":"2h"`)
	f.waitChanged("v9") // the third release may get the cancellation, and lets a change in flight arrive after it
	f.askNewReplica("rollout.cancel.cancelled", "")
	f.startRollout("v2", `{"patch":{"env":{"VERSION":"v2","FAULT":null}}}`, `"healthy_for":"1s"`)

	terminate(current)
	for end := time.Now().Add(4 * time.Second); time.Now().Before(end); <-time.After(200 * time.Millisecond) {
		if list := f.request("rollout.list", ""); list.failure != nil || strings.Contains(string(list.raw), string(wire.CorruptRecord)) {
			t.Fatalf("the older replica lists %s", list.raw)
		}
	}
	serveProcess(t, f.url)
	f.waitAllServing("v2")
	terminate(f.replica)
	f.wantRollout("v2", wire.RolloutDone)
	f.wantRollout("cancelled", "cancelled")
	f.waitFindings()
}
