package acceptance

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func everyFifthBreaks(n int, changed bool, _ time.Duration) string {
	if changed && n%5 == 4 {
		return "no port"
	}
	return ""
}

func TestRollout_HaltsAndIsResumed(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		var repaired atomic.Bool
		a, url, _ := startRolloutFixture(t, 40, func(n int, changed bool, age time.Duration) string {
			return everyFifthBreaks(n, changed && !repaired.Load(), age)
		})
		a.startRollout(`"max_off":4,"steps":["1","10%","100%"],"healthy_for":"100ms","deadline":"5s"`)
		watch := launch(t, "watch", "rollout", "r", "--nats", url)
		if s := a.waitState(wire.RolloutHalted); s.Done != 16 || s.Failed != 4 || s.Worst[0] != (wire.RolloutHive{Hive: "h00004", Why: "failed", Error: "web: no port"}) {
			t.Errorf("%+v", s)
		}
		a.checkVersions(strings.Repeat("2", 20) + strings.Repeat("1", 20))
		if code := watch.waitExit(startLimit); code != 4 || !strings.Contains(watch.out.String(), "done=16/40 failed=4/40") {
			t.Errorf("watch exits with %d: %s", code, watch.out)
		}
		a.request("rollout.pause.r", "").mustFailWith(t, wire.RolloutState)

		// Another rollout takes over one of its hives. It cannot resume or roll back until that one
		// has ended.
		a.request("rollout.start.other", rolloutToV2(`"hives":["h00004"]`)).mustDecode(t, &wire.RolloutStarted{})
		for _, op := range []string{"resume", "return"} {
			if e := a.request("rollout."+op+".r", "").mustFailWith(t, wire.RolloutState); e.Details["rollout"] != "other" {
				t.Errorf("%s: %+v", op, e)
			}
		}
		a.request("rollout.return.other", "").mustDecode(t, &wire.RolloutStatus{})
		if code := launch(t, "watch", "rollout", "other", "--nats", url).waitExit(rolloutLimit); code != 4 {
			t.Errorf("watch of a rollback exits with %d", code)
		}
		repaired.Store(true)
		if s := a.rolloutOp("resume"); s.Failed != 0 || s.Message != "" {
			t.Errorf("resumed: %+v", s)
		}
		if s := a.waitState(wire.RolloutDone); s.Done != 40 {
			t.Errorf("%+v", s)
		}
		for name, want := range map[string]int{"r": 0, "unknown": 3} {
			if code := launch(t, "watch", "rollout", name, "--nats", url).waitExit(startLimit); code != want {
				t.Errorf("watch of %s exits with %d", name, code)
			}
		}
	})
}

func TestRollout_RollbackPreservesOtherChanges(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		a, _, _ := startRolloutFixture(t, 40, everyFifthBreaks)
		a.request("rollout.start.r", `{"all":true,"agents":{"web":`+webV2+`,"new":{"state":"up"}},
		"max_off":8,"healthy_for":"100ms","deadline":"5s","on_failure":"return"}`).mustDecode(t, &wire.RolloutStarted{})
		a.waitStatus("the first hives", func(s wire.RolloutStatus) bool { return s.Done >= 7 })
		a.rolloutOp("pause")
		a.request("declare.set.h00001.web", `{"state":"up","config":{"v":3}}`).mustSucceed(t)
		a.request("declare.set.h00002.db", stateBody("up")).mustSucceed(t)
		a.rolloutOp("resume")
		if s := a.waitState(wire.RolloutReturned); s.LeftAlone != 1 || s.Failed != 8 || s.Back != 39 {
			t.Errorf("%+v", s)
		}
		a.checkVersions("13" + strings.Repeat("1", 38))
		if d := a.request("declare.view.h00001", "").mustSucceed(t); d.Agents["new"].State != wire.Offline {
			t.Errorf("its other agent was not rolled back: %+v", d)
		}
		var h wire.History
		if a.request("declare.history.h00002", "").mustDecode(t, &h); len(h.Changes) != 4 || h.Changes[0].Cause != "rollout:r" || len(h.Changes[0].Agents) != 2 {
			t.Errorf("%+v", h)
		}
	})
}

func TestRollout_HivesThatFailLateOrFallSilent(t *testing.T) {
	tier.Slow(t)
	for name, c := range map[string]struct {
		trouble, members string
		after            time.Duration
	}{
		"a config that fails after five seconds": {"exit status 1", `"healthy_for":"9s","deadline":"10s"`, 5 * time.Second},
		"silent after the change":                {silent, `"healthy_for":"100ms","deadline":"2s"`, 0},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				a, _, _ := startRolloutFixture(t, 5, func(_ int, changed bool, age time.Duration) string {
					return map[bool]string{true: c.trouble}[changed && age >= c.after]
				})
				a.startRollout(`"max_off":2,` + c.members)
				a.waitState(wire.RolloutHalted)
				a.checkVersions("22111")
			})
		})
	}
}

func TestRollout_SkipsChangedHivesAndDoesNotWaitForSilentOnes(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		var open atomic.Bool
		a, _, _ := startRolloutFixture(t, 9, func(n int, changed bool, _ time.Duration) string {
			return map[bool]string{true: silent}[n == 0 || changed && !open.Load()]
		})
		a.request("declare.set.h00002.web", stateBody("destroyed")).mustSucceed(t)
		a.request("declare.set.h00008.web", webV2).mustSucceed(t)
		a.startRollout(`"healthy_for":"100ms"`)
		a.request("declare.set.h00003.web", stateBody("paused")).mustSucceed(t) // and back again, which still counts as a change
		a.request("declare.set.h00003.web", stateBody("up")).mustSucceed(t)
		a.request("declare.remove.h00004", `{"confirm":"h00004","force":true}`).mustDecode(t, &wire.HiveRemoved{})
		if _, err := a.nc.Request(wire.KeySubject(wire.BucketWanted, "h00005"), []byte("{broken"), startLimit); err != nil {
			t.Fatal(err)
		}
		var busy sync.WaitGroup // another agent is changed all the time
		busy.Go(func() {
			for i := 0; i < 150; i++ {
				<-time.After(10 * time.Millisecond)
				_, _ = tryRequest(a.nc, startLimit, "muster.declare.set.h00006.db", stateBody([]string{"up", "paused"}[i%2]))
			}
		})
		defer busy.Wait()
		open.Store(true)
		if s := a.waitState(wire.RolloutDone); s.RolloutCounts != (wire.RolloutCounts{Done: 4, Silent: 1, LeftAlone: 4}) {
			t.Errorf("%+v", s)
		}
		a.checkVersions("2211??222")
		if silent, last := a.request("declare.view.h00000", "").mustSucceed(t), a.request("declare.view.h00007", "").mustSucceed(t); silent.Revision < last.Revision {
			t.Error("the silent hive was not the last")
		}
		for i := range 256 { // pushes the change out of the history
			a.request("declare.set.h00007.db", stateBody([]string{"up", "paused"}[i%2])).mustSucceed(t)
		}
		a.rolloutOp("return")
		if s := a.waitState(wire.RolloutReturned); s.Message != "h00007 could not be rolled back" {
			t.Errorf("%+v", s)
		}
		a.checkVersions("1111??122")
	})
}

func TestRollout_RepeatedAndConcurrentRequests(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, _, _ := startRolloutFixture(t, 4, nil)
		atOnce := func(op func(i int) string, body string) (all string) {
			answers := make([]parsedReply, 8)
			var asking sync.WaitGroup
			for i := range answers {
				asking.Go(func() {
					answers[i], _ = requestOp(a.nc, "rollout."+op(i), body, "Muster-Request-Id", fmt.Sprint("id", i))
				})
			}
			asking.Wait()
			for _, got := range answers {
				all += string(got.raw)
			}
			return all
		}
		slow := rolloutToV2(`"all":true,"max_off":2,"healthy_for":"30m","deadline":"1h"`)
		if all := atOnce(func(int) string { return "start.r" }, slow); strings.Count(all, `"changed":true`) != 1 || strings.Count(all, `"hives":4`) != 8 {
			t.Errorf("starts of one name: %s", all)
		}
		other := `{"hives":["h00003"],"agents":{"db":{"state":"up"}},"healthy_for":"30m","deadline":"1h"}`
		if all := atOnce(func(i int) string { return fmt.Sprint("start.db", i) }, other); strings.Count(all, "RolloutState") != 7 {
			t.Errorf("starts of one agent: %s", all)
		}
		a.request("rollout.start.r", other).mustFailWith(t, wire.RolloutState)
		a.waitStatus("two changes", func(s wire.RolloutStatus) bool { return s.WaitingFor == "h00000, h00001 to be healthy" })
		if all := atOnce(func(int) string { return "pause.r" }, ""); strings.Count(all, `"paused"`) != 8 {
			t.Errorf("pauses: %s", all)
		}
		a.rolloutOp("resume")
		if a.request("rollout.pause.r", "", "Muster-Request-Id", "id0"); a.rolloutOp("status").State != wire.RolloutRunning {
			t.Error("a retry has paused it again")
		}
		if all := atOnce(func(int) string { return "return.r" }, ""); strings.Count(all, `"returning"`) != 8 {
			t.Errorf("returns: %s", all)
		}
		a.waitStatus("two rollbacks", func(s wire.RolloutStatus) bool { return s.Back == 2 })
		a.checkVersions("1111")
	})
}

func TestRollout_SelectsHivesAndReusesNames(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, _, _ := startRolloutFixture(t, 3, nil)
		body := rolloutToV2(`"select":{"zone":"b"},"healthy_for":"1ms"`)
		a.request("rollout.start.r", body).mustFailWith(t, wire.InvalidRequest)
		a.request("rollout.start.r", rolloutToV2(`"hives":["h00001","h000011"]`)).mustFailWith(t, wire.HiveNotDeclared)
		a.request("rollout.return.r", "").mustFailWith(t, wire.RolloutNotFound)
		for _, hive := range []string{"h00001", "h00002"} {
			a.request("declare.label."+hive, `{"labels":{"zone":"b"}}`).mustDecode(t, &wire.Labelled{})
			for _, want := range []bool{true, false} {
				var started wire.RolloutStarted
				if a.request("rollout.start.r", body).mustDecode(t, &started); started.Changed != want {
					t.Errorf("with %s: %+v", hive, started)
				}
				a.waitState(wire.RolloutDone)
			}
		}
		a.checkVersions("122")
		if err := a.nc.PublishMsg(natsPublish("nats pub -H ce-specversion:1.0 -H ce-id:1 -H ce-source:/test -H ce-type:test muster.trigger.rollout.return.r")); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, rolloutLimit, "a trigger starts the rollback", func() bool { return a.rolloutOp("status").State == wire.RolloutReturned })
		a.checkVersions("121")

		// An unreadable record is reported and preserved.
		a.startRollout(`"healthy_for":"30m","deadline":"1h"`)
		corrupt := func(key string) {
			if _, err := a.nc.Request(wire.KeySubject(wire.BucketRollouts, key), []byte("{}"), startLimit); err != nil {
				t.Fatal(err)
			}
		}
		a.waitStatus("a change", func(s wire.RolloutStatus) bool { return s.WaitingFor == "h00000 to be healthy" })
		corrupt(wire.RolloutBlockKey("r", 0))
		a.rolloutOp("return")
		a.waitStatus("the record to be repaired", func(s wire.RolloutStatus) bool { return strings.Contains(s.WaitingFor, "_hives.r.0") })
		corrupt("r")
		a.request("rollout.start.r", body).mustFailWith(t, wire.CorruptRecord)
		var list wire.Rollouts
		if a.request("rollout.list", "").mustDecode(t, &list); len(list.Rollouts) != 1 || list.Rollouts[0].Error != wire.CorruptRecord {
			t.Errorf("%+v", list)
		}
	})
}

// A delayed change reaches declare only after the rollout has been rolled back.
func TestRollout_AbandonsADelayedChange(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		declare := serveProcess(t, url, "declare")
		serveProcess(t, url, "rollout")
		var healthy atomic.Bool
		a := startFakeFleet(t, url, 1, func(int, bool, time.Duration) string { return map[bool]string{false: silent}[healthy.Load()] })
		a.startRollout(`"healthy_for":"1ms","deadline":"2h"`)
		declare.signal(syscall.SIGKILL)
		declare.waitExit(startLimit)
		applies, _ := a.nc.SubscribeSync("muster.declare.apply.*")
		healthy.Store(true)
		late, err := applies.NextMsg(rolloutLimit)
		if err != nil || applies.Unsubscribe() != nil {
			t.Fatal(err)
		}
		a.rolloutOp("return")
		serveProcess(t, url, "declare")
		a.waitState(wire.RolloutReturned)
		a.request("declare.apply.h00000", string(late.Data), wire.HeaderRequestID, late.Header.Get(wire.HeaderRequestID)).mustFailWith(t, wire.RequestIDReused)
		a.checkVersions("1")
	})
}

func TestRollout_KeepsTheBudgetWhileReplicasAreKilled(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		rollUnderKills(t, 12, 3, 4)
	})
}

// rollUnderKills kills a replica every two seconds, mostKills times at most, during a rollout and its rollback.
func rollUnderKills(t *testing.T, hives, maxOff, mostKills int) {
	a, url, replicas := startRolloutFixture(t, hives, nil)
	kills, last := 0, time.Now()
	killUntil := func(state wire.RolloutStage) {
		a.waitStatus(string(state), func(s wire.RolloutStatus) bool {
			if i := kills % len(replicas); time.Since(last) > 2*time.Second && kills < mostKills {
				replicas[i].signal(syscall.SIGKILL)
				kills, last = kills+1, time.Now()
				replicas[i] = serveProcess(t, url, "declare", "rollout")
			}
			return s.State == state
		})
	}
	a.startRollout(fmt.Sprintf(`"max_off":%d,"healthy_for":"300ms"`, maxOff))
	killUntil(wire.RolloutDone)
	a.rolloutOp("return")
	killUntil(wire.RolloutReturned)
	a.checkPacing(2, maxOff, 300*time.Millisecond)
	if kills == 0 {
		t.Error("no replica was killed")
	}
}

func TestRollout_OutlastsAllItsReplicas(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) { rollOverOutage(t, time.Minute) })
}

// rollOverOutage keeps a changed hive out of sync for longer than its deadline, while no replica
// runs.
func rollOverOutage(t *testing.T, outage time.Duration) {
	var healthy atomic.Bool
	a, url, replicas := startRolloutFixture(t, 4, func(n int, changed bool, _ time.Duration) string {
		return map[bool]string{true: "starting"}[n == 1 && changed && !healthy.Load()]
	})
	a.startRollout(`"healthy_for":"300ms","deadline":"8s"`)
	a.waitStatus("the second hive", func(s wire.RolloutStatus) bool { return s.Done == 1 && s.Off == 1 })
	for _, p := range replicas {
		p.signal(syscall.SIGKILL)
	}
	<-time.After(outage)
	passes, _ := a.nc.SubscribeSync(wire.KeySubject(wire.BucketRollouts, "r"))
	launch(t, "serve", "--nats", url, "--http", "127.0.0.1:0", "declare", "rollout")
	if _, err := passes.NextMsg(rolloutLimit); err != nil {
		t.Fatal(err)
	}
	healthy.Store(true)
	a.waitState(wire.RolloutDone)
	a.checkPacing(1, 1, 300*time.Millisecond)
}

// TestRolloutsDocument runs the commands of docs/rollouts.md on the hives of muster up. For a
// watch, it compares only the last line.
func TestRolloutsDocument(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	url, _ := launch(t, "up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", t.TempDir()).waitReady()
	a := &fakeFleet{t: t, nc: natstest.Connect(t, url)}
	for _, s := range readDocCommands(t, "../docs/rollouts.md") {
		got := runDocCommand(t, s.command, url)
		if want, cut := strings.CutPrefix(s.output, "…\n"); got != want && !(cut && strings.HasSuffix(got, want)) {
			t.Fatalf("$ %s\nprints\n%s\nthe page shows\n%s", s.command, got, s.output)
		}
		if _, hive, declared := strings.Cut(s.command, "declare create "); declared { // the test is faster than a person, so it waits for the hive
			natstest.Eventually(t, startLimit, "the hive follows", func() bool {
				var status wire.HiveStatus
				a.request("declare.status."+hive[:2], "").mustDecode(t, &status)
				return status.InSync
			})
		}
	}
}

func BenchmarkRollout_TenThousandHives(b *testing.B) {
	a, _, _ := startRolloutFixture(b, 10_000, nil)
	version := 1
	for b.Loop() {
		version++
		a.request("rollout.start.r", fmt.Sprintf(`{"all":true,"agents":{"web":{"state":"up","config":{"v":%d}}},"max_off":1000,"healthy_for":"1s"}`, version)).
			mustDecode(b, &wire.RolloutStarted{})
		a.waitState(wire.RolloutDone)
	}
	a.checkPacing(version-1, 1000, time.Second)
}
