package acceptance

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"muster/internal/testing/tier"
)

// TestObserver_Incidents takes an app with three hives and a budget of one through incidents, while an
// appJudge watches. The incidents mostly wait, so they all run at once, regardless of -parallel.
func TestObserver_Incidents(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	var all sync.WaitGroup
	defer all.Wait()
	for _, incident := range []struct {
		name, firstVersion string
		run                func(*appOperator)
	}{
		{"RollbackToARevokedPassword", "v1", rollbackToARevokedPassword},
		{"RollbackAfterAMigration", "v1", rollbackAfterAMigration},
		{"DeadApp", "v1", deadApp},
		{"RollbackAfterRestarts", "v1", rollbackAfterRestarts},
		{"ApplyAfterARestore", "v1", applyAfterARestore},
		{"RestoreAfterARotation", "v1", restoreAfterARotation},
		{"ConsecutiveBadVersions", "v1", consecutiveBadVersions},
		{"SlowStop", "v1-slow", slowStop},
		{"ScribblesAndCrashes", "v1-scribble", scribblesAndCrashes},
	} {
		all.Go(func() {
			t.Run(incident.name, func(t *testing.T) { incident.run(startAppOperator(t, 3, 1, incident.firstVersion)) })
		})
	}
}

// expectHaltedRollback waits for a rollback that cannot bring the old version back on the hive.
func (o *appOperator) expectHaltedRollback(hive string, serving int) {
	o.t.Helper()
	message := o.expectFailed()
	if !strings.Contains(message, "rollback") || !strings.Contains(message, hive) || strings.Contains(message, "rolled back") {
		o.fatal("status should say that the rollback has halted on %s: %s", hive, message)
	}
	o.expect(fmt.Sprint(serving, " hives serve"), func() bool { return o.countServing(appBuild{}) == serving })
}

// The new password fails on one hive for a local reason, and the old one no longer works.
func rollbackToARevokedPassword(o *appOperator) {
	o.ship("v1", canaryRollout)
	o.rotate()
	o.breakAll("h2")
	o.restart()
	o.expectHaltedRollback("h2", 2)
	o.repairHost(o.hives[1])
	o.restart()
	o.expectHealthy("v1")
}

// A migration breaks the old version while the new one serves on one hive and fails on the next.
func rollbackAfterAMigration(o *appOperator) {
	o.breakAll("h2")
	o.ship("v2", canaryRollout)
	o.expect("h2 is stopped", func() bool { return o.serving["h2"] == nil })
	o.breakAll("v1")
	o.expectHaltedRollback("h2", 1)
	o.repairHost(o.hives[1])
	o.apply()
	o.expectHealthy("v2")
}

// A rollback, a fix and a restart each revive an app with the default settings.
func deadApp(o *appOperator) {
	expectDown := func() { o.expect("status shows that the app is down", func() bool { return o.status.Down }) }
	o.ship("v2", patientRollout)
	o.expectHealthy("v2")
	o.ship("v2", defaultRollout)

	o.breakAll("v2")
	o.await(failedCheckDelay, func() bool { return o.status.State == "degraded" })
	o.revive("v1", func() { o.rollBack() })

	o.breakAll("v1")
	expectDown()
	o.revive("v3", func() { o.ship("v3", defaultRollout) })

	o.rotate()
	for _, h := range o.hives {
		o.killApp(h)
	}
	expectDown()
	o.revive("v3", o.restart)
}

// v2 passes its checks but is wrong. Neither a restart nor a second rollback brings it back.
func rollbackAfterRestarts(o *appOperator) {
	o.ship("v2", patientRollout)
	o.expectHealthy("v2")
	o.rotate()
	o.restart()
	o.expectHealthy("v2")
	o.rollBack()
	o.rollBack()
	o.expectHealthy("v1")
	o.rollBack("--to", "3")
	o.expectHealthy("v2")
}

// The hives run a newer version than the restored one, and the second restore interrupts a rollout.
func applyAfterARestore(o *appOperator) {
	o.backUp()
	o.ship("v2", patientRollout)
	o.expectHealthy("v2")
	o.restore()
	o.expect("the hives have reconnected", func() bool { return o.countHives("silent") == 0 })
	o.pause(3 * time.Second)
	o.ship("v3", canaryRollout)
	o.expectHealthy("v3")

	o.ship("v4-crash", patientRollout)
	o.expectStarted("v4-crash")
	o.restore()
	o.ship("v5", patientRollout)
	o.expectHealthy("v5")
}

// countHives counts the hives that status shows in a state. The caller holds the lock.
func (o *appOperator) countHives(state string) (n int) {
	for _, a := range o.status.Agents {
		if a.State == state {
			n++
		}
	}
	return n
}

func (o *appOperator) expectStarted(version string) {
	o.t.Helper()
	o.expect("a hive starts "+version, func() bool {
		return slices.ContainsFunc(o.judge.instances, func(i *appInstance) bool { return i.version == version })
	})
}

// The backup has a revoked password, and an older config of another agent, which h1 holds back.
func restoreAfterARotation(o *appOperator) {
	o.t.Cleanup(func() { killAgentsIn(o.hives[0].store) })
	createAgent(o.t, o.nc, "h1", "other", `{"command":["sleep","600"]}`)
	o.backUp()
	o.must("declare", "set", "h1", "other", "--state", "up", "--config", `{"command":["sleep","601"]}`)
	o.rotate()
	o.restart()
	o.expectHealthy("v1")

	o.restore()
	restored := time.Now()
	o.setSecret()
	o.apply()
	if !o.await(startLimit, func() bool { return o.status.State == "healthy" }) {
		o.t.Error("the app is not healthy before the operator accepts the other agent")
	}
	for tries := 0; o.followAdvice(); tries++ {
		if o.pause(time.Second); tries > 10 {
			o.fatal("the advice does not help")
		}
	}
	waitHive(o.t, o.nc, "h1", isInSync)
	o.expectHealthy("v1")
	o.locked(func() {
		for _, i := range o.judge.instances {
			if i.started.After(restored) && i.password != o.password {
				o.t.Errorf("%v started with a revoked password", i)
			}
		}
	})
}

// Bad versions overlap while the server dies. They all reach the same hive, and the last is rolled back.
func consecutiveBadVersions(o *appOperator) {
	o.ship("v2-crash", haltingRollout)
	o.expectStarted("v2-crash")
	o.pause(2 * time.Second)
	o.ship("v3-hang", haltingRollout)
	o.expectStarted("v3-hang")
	o.restartServer(func() {})
	o.ship("v4-crash", canaryRollout)
	o.expect("the app is rolled back", func() bool {
		return o.status.State == "failed" && strings.Contains(o.status.Message, "rolled back to version 1")
	})
	o.ship("v1", canaryRollout)
	o.expectHealthy("v1")
}

// The stop.timeout of the running version applies, although the next has none and the hive restarts.
func slowStop(o *appOperator) {
	o.ship("v2-crash", patientRollout)
	o.expect("a hive is stopping", func() bool { return o.countServing(appBuild{}) < len(o.hives) })
	for _, h := range o.hives {
		o.restartHive(h)
	}
	o.expectStarted("v2-crash")
	o.rollBack()
	o.expectHealthy("v1-slow")
}

// An app overwrites its files. Its next version passes the health gate and then keeps crashing, which
// status shows and which does not lift the budget.
func scribblesAndCrashes(o *appOperator) {
	o.killApp(o.hives[0])
	o.restart()
	o.expectHealthy("v1-scribble")
	o.writeWorld("idle", "") // a crash during the rollout would keep the version from the last hive
	o.ship("v2-flaky", patientRollout)
	o.expectHealthy("v2-flaky")
	if err := os.Remove(o.world + "/idle"); err != nil {
		o.t.Fatal(err)
	}
	o.expect("every hive has crashed three times", func() bool {
		return !slices.ContainsFunc(o.judge.hives, func(hive string) bool {
			crashes := 0
			for i := o.judge.latest(hive, time.Now()); i.version == "v2-flaky" && i.previous.version == i.version; i = i.previous {
				crashes++
			}
			return crashes < 3
		})
	})
	o.pause(3 * time.Second)
	if output, err := runQuietly("status", "--context", o.context); err == nil {
		o.fatal("the app keeps crashing, but muster status says: %s", output)
	}
	o.ship("v3", patientRollout)
	o.expectHealthy("v3")
}
