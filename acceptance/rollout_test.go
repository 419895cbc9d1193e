package acceptance

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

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
	natstest.FakeTime(t, func(t *testing.T) {
		var mended atomic.Bool
		a, url, _ := rolloutRig(t, 40, func(n int, changed bool, age time.Duration) string {
			return everyFifthBreaks(n, changed && !mended.Load(), age)
		})
		a.start(`"max_off":4,"steps":["1","10%","100%"],"healthy_for":"100ms","deadline":"5s"`)
		watch := launch(t, "watch", "rollout", "r", "--nats", url)
		if s := a.reaches(wire.RolloutHalted); s.Done != 16 || s.Failed != 4 || s.Worst[0] != (wire.RolloutHive{Hive: "h00004", Why: "failed", Error: "web: no port"}) {
			t.Errorf("%+v", s)
		}
		a.declared(strings.Repeat("2", 20) + strings.Repeat("1", 20))
		if code := watch.waitExit(startLimit); code != 4 || !strings.Contains(watch.out.String(), "done=16/40 failed=4/40") {
			t.Errorf("watch ends with %d: %s", code, watch.out)
		}
		a.ask("rollout.pause.r", "").refused(t, wire.RolloutState)

		// It has its hives no more, and gets them back only when the other one has ended.
		a.ask("rollout.start.other", toV2(`"hives":["h00004"]`)).into(t, &wire.RolloutStarted{})
		for _, op := range []string{"resume", "return"} {
			if e := a.ask("rollout."+op+".r", "").refused(t, wire.RolloutState); e.Details["rollout"] != "other" {
				t.Errorf("%s: %+v", op, e)
			}
		}
		a.ask("rollout.return.other", "").into(t, &wire.RolloutStatus{})
		if code := launch(t, "watch", "rollout", "other", "--nats", url).waitExit(rolloutLimit); code != 4 {
			t.Errorf("watch of one that returns ends with %d", code)
		}
		mended.Store(true)
		if s := a.steer("resume"); s.Failed != 0 || s.Message != "" {
			t.Errorf("resumed: %+v", s)
		}
		if s := a.reaches(wire.RolloutDone); s.Done != 40 {
			t.Errorf("%+v", s)
		}
		for name, want := range map[string]int{"r": 0, "unknown": 3} {
			if code := launch(t, "watch", "rollout", name, "--nats", url).waitExit(startLimit); code != want {
				t.Errorf("watch of %s ends with %d", name, code)
			}
		}
	})
}

func TestRollout_ReturnsAndLeavesWhatOthersDid(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, _, _ := rolloutRig(t, 40, everyFifthBreaks)
		a.ask("rollout.start.r", `{"all":true,"agents":{"web":`+webV2+`,"new":{"state":"up"}},
		"max_off":8,"healthy_for":"100ms","deadline":"5s","on_failure":"return"}`).into(t, &wire.RolloutStarted{})
		a.until("the first hives", func(s wire.RolloutStatus) bool { return s.Done >= 7 })
		a.steer("pause")
		a.ask("declare.set.h00001.web", `{"state":"up","config":{"v":3}}`).ok(t)
		a.ask("declare.set.h00002.db", state("up")).ok(t)
		a.steer("resume")
		if s := a.reaches(wire.RolloutReturned); s.LeftAlone != 1 || s.Failed != 8 || s.Back != 39 {
			t.Errorf("%+v", s)
		}
		a.declared("13" + strings.Repeat("1", 38))
		if d := a.ask("declare.view.h00001", "").ok(t); d.Agents["new"].State != wire.Offline {
			t.Errorf("its other agent is not taken back: %+v", d)
		}
		var h wire.History
		if a.ask("declare.history.h00002", "").into(t, &h); len(h.Changes) != 4 || h.Changes[0].Cause != "rollout:r" || len(h.Changes[0].Agents) != 2 {
			t.Errorf("%+v", h)
		}
	})
}

func TestRollout_HivesThatFailLateOrFallSilent(t *testing.T) {
	for name, c := range map[string]struct {
		trouble, members string
		after            time.Duration
	}{
		"a config that fails after five seconds": {"exit status 1", `"healthy_for":"9s","deadline":"10s"`, 5 * time.Second},
		"silent after the change":                {mute, `"healthy_for":"100ms","deadline":"2s"`, 0},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				a, _, _ := rolloutRig(t, 5, func(_ int, changed bool, age time.Duration) string {
					return map[bool]string{true: c.trouble}[changed && age >= c.after]
				})
				a.start(`"max_off":2,` + c.members)
				a.reaches(wire.RolloutHalted)
				a.declared("22111")
			})
		})
	}
}

func TestRollout_LeavesAloneAndDoesNotWaitForTheSilent(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		var open atomic.Bool
		a, _, _ := rolloutRig(t, 9, func(n int, changed bool, _ time.Duration) string {
			return map[bool]string{true: mute}[n == 0 || changed && !open.Load()]
		})
		a.ask("declare.set.h00002.web", state("destroyed")).ok(t)
		a.ask("declare.set.h00008.web", webV2).ok(t)
		a.start(`"healthy_for":"100ms"`)
		a.ask("declare.set.h00003.web", state("paused")).ok(t) // and back again: it was changed all the same
		a.ask("declare.set.h00003.web", state("up")).ok(t)
		a.ask("declare.remove.h00004", `{"confirm":"h00004","force":true}`).into(t, &wire.HiveRemoved{})
		if _, err := a.nc.Request(wire.KeySubject(wire.BucketWanted, "h00005"), []byte("{broken"), startLimit); err != nil {
			t.Fatal(err)
		}
		var busy sync.WaitGroup // another agent is changed all the time
		busy.Go(func() {
			for i := 0; i < 150; i++ {
				<-time.After(10 * time.Millisecond)
				_, _ = try(a.nc, startLimit, "muster.declare.set.h00006.db", state([]string{"up", "paused"}[i%2]))
			}
		})
		defer busy.Wait()
		open.Store(true)
		if s := a.reaches(wire.RolloutDone); s.RolloutCounts != (wire.RolloutCounts{Done: 4, Silent: 1, LeftAlone: 4}) {
			t.Errorf("%+v", s)
		}
		a.declared("2211??222")
		if silent, last := a.ask("declare.view.h00000", "").ok(t), a.ask("declare.view.h00007", "").ok(t); silent.Revision < last.Revision {
			t.Error("the silent hive was not the last")
		}
		for i := range 256 { // its history forgets the change
			a.ask("declare.set.h00007.db", state([]string{"up", "paused"}[i%2])).ok(t)
		}
		a.steer("return")
		if s := a.reaches(wire.RolloutReturned); s.Message != "h00007 could not be rolled back" {
			t.Errorf("%+v", s)
		}
		a.declared("1111??122")
	})
}

func TestRollout_AskedTwiceAndAtOnce(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, _, _ := rolloutRig(t, 4, nil)
		atOnce := func(op func(i int) string, body string) (all string) {
			answers := make([]answer, 8)
			var asking sync.WaitGroup
			for i := range answers {
				asking.Go(func() {
					answers[i], _ = insistOn(a.nc, "rollout."+op(i), body, "Muster-Request-Id", fmt.Sprint("id", i))
				})
			}
			asking.Wait()
			for _, got := range answers {
				all += string(got.raw)
			}
			return all
		}
		slow := toV2(`"all":true,"max_off":2,"healthy_for":"30m","deadline":"1h"`)
		if all := atOnce(func(int) string { return "start.r" }, slow); strings.Count(all, `"changed":true`) != 1 || strings.Count(all, `"hives":4`) != 8 {
			t.Errorf("starts of one name: %s", all)
		}
		other := `{"hives":["h00003"],"agents":{"db":{"state":"up"}},"healthy_for":"30m","deadline":"1h"}`
		if all := atOnce(func(i int) string { return fmt.Sprint("start.db", i) }, other); strings.Count(all, "RolloutState") != 7 {
			t.Errorf("starts of one agent: %s", all)
		}
		a.ask("rollout.start.r", other).refused(t, wire.RolloutState)
		a.until("two changes", func(s wire.RolloutStatus) bool { return s.WaitingFor == "h00000, h00001 to be healthy" })
		if all := atOnce(func(int) string { return "pause.r" }, ""); strings.Count(all, `"paused"`) != 8 {
			t.Errorf("pauses: %s", all)
		}
		a.steer("resume")
		if a.ask("rollout.pause.r", "", "Muster-Request-Id", "id0"); a.steer("status").State != wire.RolloutRunning {
			t.Error("a retry has paused it again")
		}
		if all := atOnce(func(int) string { return "return.r" }, ""); strings.Count(all, `"returning"`) != 8 {
			t.Errorf("returns: %s", all)
		}
		a.until("two returns", func(s wire.RolloutStatus) bool { return s.Back == 2 })
		a.declared("1111")
	})
}

func TestRollout_ChoosesHivesAndUsesNamesAgain(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		a, _, _ := rolloutRig(t, 3, nil)
		body := toV2(`"select":{"zone":"b"},"healthy_for":"1ms"`)
		a.ask("rollout.start.r", body).refused(t, wire.InvalidRequest)
		a.ask("rollout.start.r", toV2(`"hives":["h00001","h000011"]`)).refused(t, wire.HiveNotDeclared)
		a.ask("rollout.return.r", "").refused(t, wire.RolloutNotFound)
		for _, hive := range []string{"h00001", "h00002"} {
			a.ask("declare.label."+hive, `{"labels":{"zone":"b"}}`).into(t, &wire.Labelled{})
			for _, want := range []bool{true, false} {
				var started wire.RolloutStarted
				if a.ask("rollout.start.r", body).into(t, &started); started.Changed != want {
					t.Errorf("with %s: %+v", hive, started)
				}
				a.reaches(wire.RolloutDone)
			}
		}
		a.declared("122")
		if err := a.nc.PublishMsg(natsPublish("nats pub -H ce-specversion:1.0 -H ce-id:1 -H ce-source:/test -H ce-type:test muster.trigger.rollout.return.r")); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, rolloutLimit, "a trigger has it return", func() bool { return a.steer("status").State == wire.RolloutReturned })
		a.declared("121")

		// What cannot be read is said, and stays.
		a.start(`"healthy_for":"30m","deadline":"1h"`)
		spoil := func(key string) {
			if _, err := a.nc.Request(wire.KeySubject(wire.BucketRollouts, key), []byte("{}"), startLimit); err != nil {
				t.Fatal(err)
			}
		}
		a.until("a change", func(s wire.RolloutStatus) bool { return s.WaitingFor == "h00000 to be healthy" })
		spoil(wire.RolloutBlockKey("r", 0))
		a.steer("return")
		a.until("somebody to mend it", func(s wire.RolloutStatus) bool { return strings.Contains(s.WaitingFor, "_hives.r.0") })
		spoil("r")
		a.ask("rollout.start.r", body).refused(t, wire.CorruptRecord)
		var list wire.Rollouts
		if a.ask("rollout.list", "").into(t, &list); len(list.Rollouts) != 1 || list.Rollouts[0].Error != wire.CorruptRecord {
			t.Errorf("%+v", list)
		}
	})
}

// The change is on its way, and reaches declare only after the rollout has returned.
func TestRollout_CallsOffAChangeThatIsLate(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		declare := serveProcess(t, url, "declare")
		serveProcess(t, url, "rollout")
		var well atomic.Bool
		a := startApiary(t, url, 1, func(int, bool, time.Duration) string { return map[bool]string{false: "not yet"}[well.Load()] })
		a.start(`"healthy_for":"1ms","deadline":"2h"`)
		declare.signal(syscall.SIGKILL)
		declare.waitExit(startLimit)
		heard, _ := a.nc.SubscribeSync("muster.declare.apply.*")
		well.Store(true)
		late, err := heard.NextMsg(rolloutLimit)
		if err != nil || heard.Unsubscribe() != nil {
			t.Fatal(err)
		}
		a.steer("return")
		serveProcess(t, url, "declare")
		a.reaches(wire.RolloutReturned)
		a.ask("declare.apply.h00000", string(late.Data), wire.HeaderRequestID, late.Header.Get(wire.HeaderRequestID)).refused(t, wire.RequestIDReused)
		a.declared("1")
	})
}

func TestRollout_HoldsMaxOffWhileReplicasAreKilled(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		rollUnderKills(t, 12, 3, 4)
	})
}

// rollUnderKills kills a replica every two seconds, mostKills times at most, during a rollout and its rollback.
func rollUnderKills(t *testing.T, hives, maxOff, mostKills int) {
	a, url, replicas := rolloutRig(t, hives, nil)
	kills, last := 0, time.Now()
	killUntil := func(state wire.RolloutStage) {
		a.until(string(state), func(s wire.RolloutStatus) bool {
			if i := kills % len(replicas); time.Since(last) > 2*time.Second && kills < mostKills {
				replicas[i].signal(syscall.SIGKILL)
				kills, last = kills+1, time.Now()
				replicas[i] = serveProcess(t, url, "declare", "rollout")
			}
			return s.State == state
		})
	}
	a.start(fmt.Sprintf(`"max_off":%d,"healthy_for":"300ms"`, maxOff))
	killUntil(wire.RolloutDone)
	a.steer("return")
	killUntil(wire.RolloutReturned)
	a.heldTo(2, maxOff, 300*time.Millisecond)
	if kills == 0 {
		t.Error("no replica was killed")
	}
}

func TestRollout_OutlastsAllItsReplicas(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) { rollOverOutage(t, time.Minute) })
}

// rollOverOutage has a changed hive be off for longer than its deadline, while nobody drives.
func rollOverOutage(t *testing.T, outage time.Duration) {
	var well atomic.Bool
	a, url, replicas := rolloutRig(t, 4, func(n int, changed bool, _ time.Duration) string {
		return map[bool]string{true: "starting"}[n == 1 && changed && !well.Load()]
	})
	a.start(`"healthy_for":"300ms","deadline":"8s"`)
	a.until("the second hive", func(s wire.RolloutStatus) bool { return s.Done == 1 && s.Off == 1 })
	for _, p := range replicas {
		p.signal(syscall.SIGKILL)
	}
	<-time.After(outage)
	looks, _ := a.nc.SubscribeSync(wire.KeySubject(wire.BucketRollouts, "r"))
	launch(t, "serve", "--nats", url, "--http", "127.0.0.1:0", "declare", "rollout")
	if _, err := looks.NextMsg(rolloutLimit); err != nil {
		t.Fatal(err)
	}
	well.Store(true)
	a.reaches(wire.RolloutDone)
	a.heldTo(1, 1, 300*time.Millisecond)
}

// TestRolloutsDocument runs the commands of docs/rollouts.md on the hives of muster up. Of a watch it compares the last line.
func TestRolloutsDocument(t *testing.T) {
	t.Parallel()
	url, _ := launch(t, "up", "--listen", "127.0.0.1:0", "--http", "127.0.0.1:0", "--store", t.TempDir()).waitReady()
	a := &apiary{t: t, nc: natstest.Connect(t, url)}
	for _, s := range steps(t, "../docs/rollouts.md") {
		got := shell(t, s.command, url)
		if want, cut := strings.CutPrefix(s.output, "…\n"); got != want && !(cut && strings.HasSuffix(got, want)) {
			t.Fatalf("$ %s\nprints\n%s\nthe page says\n%s", s.command, got, s.output)
		}
		if _, hive, declared := strings.Cut(s.command, "declare create "); declared { // as quick as nobody types
			natstest.Eventually(t, startLimit, "the hive follows", func() bool {
				var status wire.HiveStatus
				a.ask("declare.status."+hive[:2], "").into(t, &status)
				return status.InSync
			})
		}
	}
}

func BenchmarkRollout_TenThousandHives(b *testing.B) {
	a, _, _ := rolloutRig(b, 10_000, nil)
	version := 1
	for b.Loop() {
		version++
		a.ask("rollout.start.r", fmt.Sprintf(`{"all":true,"agents":{"web":{"state":"up","config":{"v":%d}}},"max_off":1000,"healthy_for":"1s"}`, version)).
			into(b, &wire.RolloutStarted{})
		a.reaches(wire.RolloutDone)
	}
	a.heldTo(version-1, 1000, time.Second)
}
