package acceptance

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// The replica is killed between its write and its ack. It receives nothing once the write has been
// forwarded.
func TestTriggerIsAppliedOnce_KilledBetweenWriteAndAck(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		line := natstest.StartProxy(t, s.URL())
		first := serveProcess(t, line.URL(), "declare")
		b := newTriggerClient(t, s.URL())
		for round := range 2 {
			hive := "h" + strconv.Itoa(round)
			line.OnClientBytes(func(data []byte) {
				if words := strings.Fields(string(data)); len(words) > 1 && strings.HasSuffix(words[0], "PUB") && words[1] == "$KV.muster_wanted."+hive {
					line.OnClientBytes(nil)
					line.DropToClient(true)
				}
			})
			b.event("declare.set."+hive+".a", "killed-"+hive, `{"state":"up"}`)
			natstest.Eventually(t, startLimit, "the change is stored", func() bool { return b.state("MUSTER_EVENTS").Msgs == uint64(round+1) })
			first.signal(syscall.SIGKILL)
			first.waitExit(startLimit)
			line.Cut()
			line.DropToClient(false)
			line.Heal()
			if b.pending() != 1 {
				t.Errorf("%d triggers are left, want the one that was not acknowledged", b.pending())
			}
			first = serveProcess(t, line.URL(), "declare")
			b.waitDrained()
			if h := wantedBucket(t, b.nc).history(hive); len(h) != 1 {
				t.Errorf("%d revisions, want 1", len(h))
			}
		}
		c, err := b.js.Consumer(testContext(t), "MUSTER_TRIGGERS", wire.DurableTriggers("declare"))
		if err != nil {
			t.Fatal(err)
		}
		if i := c.CachedInfo(); i.NumAckPending != 0 || i.NumPending != 0 || len(b.deadLetters()) != 0 || b.state("MUSTER_EVENTS").Msgs != 2 {
			t.Errorf("left to redeliver: %+v, dead: %d, events: %d", i, len(b.deadLetters()), b.state("MUSTER_EVENTS").Msgs)
		}
	})
}

// JetStream does not reply to the replica for 10 s, while triggers keep arriving.
func TestTriggersWaitDuringAJetStreamOutage(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		line := natstest.StartProxy(t, s.URL())
		startReplica(t, line.URL(), "declare")
		b := newTriggerClient(t, s.URL())
		acks := recordAcks(t, b.nc)
		line.HoldToClient(func(m []byte) bool {
			words := strings.Fields(string(m[:min(len(m), 200)]))
			return len(words) > 1 && strings.HasSuffix(words[0], "MSG") && strings.HasPrefix(words[1], "_INBOX")
		})
		const triggers = 20
		for i := range triggers {
			b.event(fmt.Sprintf("declare.set.h%d.a", i), fmt.Sprintf("away-%d", i), `{"state":"paused"}`)
			<-time.After(100 * time.Millisecond)
		}
		<-time.After(10*time.Second - triggers*100*time.Millisecond)
		line.HoldToClient(nil)
		b.waitDrained()
		for i := range triggers {
			if d := mustRequest(t, b.nc, fmt.Sprintf("muster.declare.view.h%d", i), "").mustSucceed(t); d.Agents["a"].State != wire.Paused {
				t.Errorf("hive h%d: %+v", i, d)
			}
		}
		if len(b.deadLetters()) > 0 {
			t.Errorf("%d are dead", len(b.deadLetters()))
		}
		acks.mu.Lock()
		defer acks.mu.Unlock()
		tried := 0
		for seq, all := range acks.bySequence {
			for i := range all {
				tried = max(tried, all[i].deliveries)
				if i == 0 {
					continue
				}
				gap := all[i].at.Sub(all[i-1].at)
				if gap < time.Second || i > 1 && all[i].kind == "-NAK" && gap < all[i-1].at.Sub(all[i-2].at) {
					t.Errorf("trigger %d: deliveries %+v: gaps must grow and be 1s at least", seq, all)
				}
			}
		}
		if tried > 5 || tried < 2 {
			t.Errorf("%d deliveries, want 2 to 5", tried)
		}
	})
}

// Events and triggers flow while a replica is killed, the durable and the events stream are
// deleted, and NATS is restarted. Each trigger is applied once, and has its event.
func TestTriggersSurviveKillsDeletionsAndRestarts(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		replicas := []*program{serveProcess(t, s.URL(), "declare"), serveProcess(t, s.URL(), "declare")}
		b := newTriggerClient(t, s.URL())
		var sent atomic.Int64
		flowing, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		const callers = 8
		for i := range callers {
			wg.Go(func() {
				for n := 0; flowing.Err() == nil; n++ {
					m := &nats.Msg{
						Subject: fmt.Sprintf("muster.trigger.declare.set.h%d-%d.a", i, n/100), // a bucket keeps 256 revisions of a hive
						Data:    fmt.Appendf(nil, `{"specversion":"1.0","id":"%d-%d","source":"/flow","type":"t","data":{"state":%q}}`, i, n, []string{"up", "paused"}[n%2]),
					}
					for flowing.Err() == nil { // at-least-once publishing, deduplicated by id
						if _, err := b.nc.RequestMsg(m, time.Second); err == nil {
							sent.Add(1)
							break
						}
						<-time.After(betweenRequests)
					}
					<-time.After(betweenRequests)
				}
			})
		}
		more := func(what string, n int64) {
			t.Helper()
			from := sent.Load()
			natstest.Eventually(t, startLimit, what, func() bool { return sent.Load() > from+n })
		}
		more("triggers flow", 50)
		replicas[0].signal(syscall.SIGKILL)
		more("they flow past a killed replica", 50)
		replicas[0] = serveProcess(t, s.URL(), "declare")
		if err := b.js.DeleteConsumer(testContext(t), "MUSTER_TRIGGERS", wire.DurableTriggers("declare")); err != nil {
			t.Fatal(err)
		}
		more("they flow past a deleted durable", 50)
		s.Restart()
		more("they flow past a restart", 50)
		if err := b.js.DeleteStream(testContext(t), "MUSTER_EVENTS"); err != nil {
			t.Fatal(err)
		}
		more("they flow past deleted events", 50)
		stop()
		wg.Wait()
		b.waitDrained()
		if dead := b.deadLetters(); len(dead) > 0 {
			t.Errorf("%d dead, the first of %s", len(dead), dead[0].Header.Get("Muster-Error-Code"))
		}
		revisions, causes := map[string]uint64{}, map[string]bool{}
		for _, m := range b.all("KV_muster_wanted") {
			if strings.Contains(m.Subject, "_req") {
				continue
			}
			cause := m.Header.Get("ce-causationid")
			if causes[cause] || cause == "" {
				t.Errorf("%s: trigger %q was applied twice, or not named", m.Subject, cause)
			}
			causes[cause] = true
			revisions["muster.event.hive."+strings.TrimPrefix(m.Subject, "$KV.muster_wanted.")]++
		}
		natstest.Eventually(t, startLimit, "every revision has an event again", func() bool {
			events := map[string]uint64{}
			s, err := b.js.Stream(testContext(t), "MUSTER_EVENTS")
			if err == nil {
				var info *jetstream.StreamInfo
				if info, err = s.Info(testContext(t), jetstream.WithSubjectFilter("muster.event.>")); err == nil {
					events = info.State.Subjects
				}
			}
			return err == nil && maps.Equal(events, revisions)
		})
		t.Logf("%d triggers", sent.Load())
	})
}

// A replica never changes the settings of an existing durable. Its readiness check reports any
// difference.
func TestTriggersDurableKeepsItsSettings(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		r := startReplica(t, s.URL(), "declare")
		b := newTriggerClient(t, s.URL())
		name := wire.DurableTriggers("declare")
		c, err := b.js.Consumer(testContext(t), "MUSTER_TRIGGERS", name)
		if err != nil {
			t.Fatal(err)
		}
		config := c.CachedInfo().Config
		config.AckWait = 77 * time.Second
		if _, err := b.js.UpdateConsumer(testContext(t), "MUSTER_TRIGGERS", config); err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, startLimit, "readiness names the difference", func() bool { return strings.Contains(r.failingCheck(testContext(t)), "ack_wait is 1m17s, not 10s") })
		b.event("declare.set.h1.a", "1", `{"state":"up"}`) // triggers are still applied
		b.waitDrained()
		if c, err = b.js.Consumer(testContext(t), "MUSTER_TRIGGERS", name); err != nil || c.CachedInfo().Config.AckWait != 77*time.Second {
			t.Errorf("the durable was changed: %v", err)
		}
		// A foreign consumer blocks the durable.
		if _, err := b.js.CreateConsumer(testContext(t), "MUSTER_TRIGGERS", jetstream.ConsumerConfig{Durable: "THIEF", FilterSubject: "muster.trigger.*.set.>"}); err == nil {
			t.Error("another consumer may take our triggers")
		}
		r.stop()
		if err := b.js.DeleteConsumer(testContext(t), "MUSTER_TRIGGERS", name); err != nil {
			t.Fatal(err)
		}
		if _, err := b.js.CreateConsumer(testContext(t), "MUSTER_TRIGGERS", jetstream.ConsumerConfig{Durable: "THIEF", FilterSubject: "muster.trigger.*.set.>"}); err != nil {
			t.Fatal(err)
		}
		again := connectReplica(t, s.URL(), "declare")
		natstest.Eventually(t, startLimit, "readiness names the foreign consumer", func() bool { return strings.Contains(again.failingCheck(testContext(t)), "THIEF") })
		mustRequest(t, b.nc, "muster.declare.set.h1.a", stateBody("paused")).mustSucceed(t) // requests are served
		if err := b.js.DeleteConsumer(testContext(t), "MUSTER_TRIGGERS", "THIEF"); err != nil {
			t.Fatal(err)
		}
		b.event("declare.set.h1.a", "2", `{"state":"offline"}`)
		b.waitDrained()
		natstest.Eventually(t, startLimit, "ready", func() bool { return again.failingCheck(testContext(t)) == "" })
	})
}
