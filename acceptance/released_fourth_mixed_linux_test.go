package acceptance

import (
	"fmt"
	"slices"
	"syscall"
	"testing"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// A hosted function and the release's build of a Go function keep working while each node is upgraded.
func TestReleased_FourthCluster(t *testing.T) {
	tier.Slow(t)
	t.Parallel()

	f := startMixedFleet(t, fourthRelease, 3)
	startFunction(t, releasedBank(t, fourthRelease), "--context", f.old.login("function:bank"))
	c := startCourier(f)
	c.api.open()

	// useEachNode returns without waiting for the work that it starts, so a node may stop during that.
	var keys []string
	useEachNode := func(version int) {
		for i := range f.current.nodes {
			key := fmt.Sprint("k", len(keys))
			keys = append(keys, key)

			nc := f.current.connect(f.operator, f.current.onlyNode(i))
			c.checkCount(nc, len(keys), version)
			c.call(nc, "open", key, key)
			c.call(nc, "start", key, key)
			nc.Close()
		}
	}
	checkWork := func() {
		for _, key := range keys {
			c.checkAppliedOnce(key)
		}
	}
	upgradeNode := func(i, version int) {
		f.replaceNode(f.current, i)
		f.current.waitReplicated(f.operator)
		c.waitServed(version)
	}

	f.old.waitReplicated(f.operator)
	useEachNode(1)

	// Two old nodes run what the current command has bundled.
	upgradeNode(0, 1)
	c.deploy(f.current, 2)
	c.waitServed(2)
	useEachNode(2)
	checkWork()
	f.checkSecretBetween(0, 1)
	f.checkSecretBetween(1, 0)

	// Two current nodes run what the old command has bundled.
	upgradeNode(1, 2)
	c.deploy(f.old, 3)
	c.waitServed(3)
	useEachNode(3)

	upgradeNode(2, 3)
	useEachNode(3)
	checkWork()
}

// waitServed waits until every node hosts a version of the courier.
func (c *courier) waitServed(version int) {
	c.t.Helper()

	isBehind := func(n wire.FunctionNode) bool { return n.Version != version || n.Step != "" }
	natstest.Eventually(c.t, clusterLimit, fmt.Sprint("every node hosts version ", version), func() bool {
		var d wire.Deployment
		c.fleet.request("registry.deployment.courier", "").mustDecode(c.t, &d)
		return len(d.Nodes) == len(c.fleet.current.nodes) && !slices.ContainsFunc(d.Nodes, isBehind)
	})
}

// checkSecretBetween sets the secret db through one node, and fetches it through another. NATS prefers the
// replica of the node that a caller is connected to.
func (f *mixedFleet) checkSecretBetween(from, to int) {
	t, c := f.t, f.current
	t.Helper()

	writer := c.connect(c.admin(from), c.onlyNode(from))
	reader := c.connect(c.admin(to), c.onlyNode(to))

	value := fmt.Sprint("from-", from)
	version := setSecret(t, writer, "db", value)
	createAgent(t, writer, "h1", value, `{"command":["true"],"env":{"DB":{"secret":"db"}}}`)
	checkFetch(t, reader, version, value)

	if inClear, _ := countValues(secretsBucket(t, reader)); inClear != 0 {
		t.Errorf("the mixed cluster has %d values in clear", inClear)
	}
}

// An old and a current hive get directories and execute runs, first for an old node and then for a current
// one. A run outlasts the upgrades of its node and its hive.
func TestReleased_FourthHives(t *testing.T) {
	tier.Slow(t)
	t.Parallel()

	f := startMixedFleet(t, fourthRelease, 1, "h1", "h2")
	setSecret(t, f.nc, "site-key", siteKey)
	f.upgradeHive("h2")

	f.shipSite(f.current, "v1")
	f.checkSite(f.current, "h1", "v1")
	f.checkSite(f.old, "h2", "v1")

	const longRun = `{"hive":"h1","command":["sh","-c","echo started | tee -a runs; until test -e finish; do sleep 0.2; done"]}`
	var run wire.AppRunChanged
	f.request("app.run.site", longRun, wire.HeaderRequestID, "long").mustDecode(t, &run)
	f.waitSiteRun(run.Run, wire.RunRunning)

	f.old.stop(0, syscall.SIGKILL)
	f.current.start(0).waitReady()
	waitApp(t, f.nc, "site", appIs(wire.AppHealthy, 1, 2))

	f.shipSite(f.old, "v2")
	f.checkSite(f.current, "h1", "v2")
	f.checkSite(f.old, "h2", "v2")
	f.checkMigrations("v1", "v2")

	f.upgradeHive("h1")
	f.old.writeFile("h1/agents/site/finish", "")
	f.waitSiteRun(run.Run, wire.RunSucceeded)

	starts := readLines(t, f.old.path("h1/agents/site/runs"))
	log := f.command(f.current, "app", "logs", "site", "--run", fmt.Sprint(run.Run))
	if len(starts) != 1 || log != "started" {
		t.Errorf("the run has started %d times, and has the log %q", len(starts), log)
	}
}

// waitSiteRun waits until a run of the app site has a state.
func (f *mixedFleet) waitSiteRun(number int, state string) {
	f.t.Helper()

	matches := func(r wire.AppRun) bool { return r.Run == number && r.State == state }
	waitApp(f.t, f.nc, "site", func(s *wire.AppStatus) bool { return slices.ContainsFunc(s.Runs, matches) })
}
