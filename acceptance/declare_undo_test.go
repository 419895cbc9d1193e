package acceptance

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

func undoOf(revision uint64) string { return fmt.Sprintf(`{"revision":%d,"agents":["web"]}`, revision) }

// Sixteen writers keep changing their own agents through two replicas. A concurrent undo succeeds
// and loses none of their changes.
func TestUndo_BesideSixteenWriters(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		a, b := startReplicaPair(t, s.URL(), s.URL())
		nc := natstest.Connect(t, s.URL())
		mustRequest(t, nc, a.subject("set.h1.web"), stateBody("up")).mustSucceed(t)
		var writers sync.WaitGroup
		for round := range 5 {
			paused := mustRequest(t, nc, a.subject("set.h1.web"), stateBody("paused")).mustSucceed(t)
			var wrote atomic.Int64
			writing := make(chan struct{})
			for i := range 16 {
				writers.Go(func() {
					for n := range 12 { // in total fewer revisions than the bucket keeps
						subject := []*replica{a, b}[i%2].subject(fmt.Sprintf("set.h1.w%d", i))
						got, err := requestWithRetry(nc, startLimit, subject, stateBody([]string{"offline", "up"}[n%2]))
						if wrote.Add(1) == 16 {
							close(writing)
						}
						if err != nil || !got.decl.Changed {
							t.Errorf("%s: %v %.200s", subject, err, got.raw)
						}
					}
				})
			}
			<-writing
			undone := mustRequest(t, nc, []*replica{a, b}[round%2].subject("undo.h1"), undoOf(paused.Revision))
			writers.Wait()
			if !undone.mustSucceed(t).Changed {
				t.Fatalf("nothing was undone: %s", undone.raw)
			}
			for name, agent := range mustRequest(t, nc, b.subject("view.h1"), "").mustSucceed(t).Agents {
				if agent.State != wire.Up {
					t.Errorf("round %d: %s is %s", round, name, agent.State)
				}
			}
		}
	})
}

// An undo and a removal are retried on another replica after the first was killed. They get their
// first outcomes, and later changes are preserved.
func TestUndo_RepeatedAfterACrash(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		nc := natstest.Connect(t, s.URL())
		events, err := nc.SubscribeSync("muster.event.hive.h1")
		if err != nil {
			t.Fatal(err)
		}
		first := serveProcess(t, s.URL(), "declare") // meanwhile the subscription propagates to all servers
		mustRequest(t, nc, "muster.declare.set.h1.web", stateBody("up")).mustSucceed(t)
		paused := mustRequest(t, nc, "muster.declare.set.h1.web", stateBody("paused")).mustSucceed(t)
		mustRequest(t, nc, "muster.declare.label.h1", `{"labels":{"zone":"a","old":"yes"}}`).mustSucceed(t)
		reports := openBucket(t, nc, wire.BucketReported)
		reports.put("h1", `{"agents":{}}`)
		both := func() string {
			undone := mustRequest(t, nc, "muster.declare.undo.h1", undoOf(paused.Revision), wire.HeaderRequestID, "u")
			removed := mustRequest(t, nc, "muster.declare.remove.h1", `{"confirm":"h1","force":true}`, wire.HeaderRequestID, "r")
			return fmt.Sprint(undone.mustSucceed(t), removed.mustSucceed(t))
		}
		answered := both()
		first.signal(syscall.SIGKILL)
		first.waitExit(startLimit)
		serveProcess(t, s.URL(), "declare")
		natstest.Eventually(t, startLimit, "the report is gone", func() bool {
			_, err := reports.kv.Get(testContext(t), "h1")
			return errors.Is(err, jetstream.ErrKeyNotFound)
		})
		since := mustRequest(t, nc, "muster.declare.set.h1.web", stateBody("paused")).mustSucceed(t)
		mustRequest(t, nc, "muster.declare.label.h1", `{"labels":{"zone":"a"}}`).mustSucceed(t)
		if again := both(); again != answered {
			t.Errorf("first %s, then %s", answered, again)
		}
		var labelled wire.Labelled
		mustRequest(t, nc, "muster.declare.label.h1", "").mustDecode(t, &labelled)
		if now := mustRequest(t, nc, "muster.declare.view.h1", "").mustSucceed(t); now.Revision != since.Revision || fmt.Sprint(labelled.Labels) != "map[zone:a]" {
			t.Errorf("the later change has become %+v, %v", now, labelled.Labels)
		}
		for i, operation := range []string{"", "", "", wire.KVDelete, ""} {
			m, err := events.NextMsg(startLimit)
			if err != nil || m.Header.Get(wire.HeaderKVOperation) != operation || m.Header.Get(wire.HeaderCEType) != wire.EventHiveDeclared {
				t.Fatalf("event %d: %v %+v", i, err, m)
			}
		}
	})
}

// Concurrent requests of two users are never batched into one revision, so history names the right
// user for each change.
func TestCallerIdentity_OfConcurrentUsers(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := startAuthServer(t, "conf", "", "function:all", "operator:a", "operator:b")
		launch(t, s.argsAs("function.all", "serve", "--http", "127.0.0.1:0")...).waitReady()
		conns := map[string]*nats.Conn{"a": s.connect("operator.a"), "b": s.connect("operator.b")}
		var all sync.WaitGroup
		for i := range 40 {
			for user, nc := range conns {
				all.Go(func() {
					if a, err := requestWithRetry(nc, startLimit, fmt.Sprintf("muster.declare.set.h1.%s%d", user, i), stateBody("up")); err != nil || a.failure != nil {
						t.Errorf("%v %s", err, a.raw)
					}
				})
			}
		}
		all.Wait()
		var past wire.History
		mustRequest(t, conns["a"], "muster.declare.history.h1", `{"limit":100}`).mustDecode(t, &past)
		recorded := 0
		for _, c := range past.Changes {
			for name := range c.Agents {
				if recorded++; c.By != s.key(t, "operator."+name[:1]) {
					t.Errorf("revision %d by %s has changed %s", c.Revision, c.By, name)
				}
			}
		}
		if recorded != 80 {
			t.Errorf("history shows %d of 80 changes", recorded)
		}
	})
}

// BenchmarkHistory requests the full history of a hive with 20 agents.
func BenchmarkHistory(b *testing.B) {
	url := startServers(b, 1)[0].url
	serveProcess(b, url)
	nc := natstest.Connect(b, url)
	for n := range 300 {
		mustRequest(b, nc, fmt.Sprintf("muster.declare.set.h1.a%d", n%20), stateBody([]string{"up", "paused"}[n/20%2])).mustSucceed(b)
	}
	for name, body := range map[string]string{"page": "", "all": `{"limit":256}`, "agent": `{"agent":"a1"}`} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if m, err := nc.Request("muster.declare.history.h1", []byte(body), time.Second); err != nil || m.Header.Get(wire.HeaderError) != "" {
					b.Fatal(err, m)
				}
			}
		})
	}
}
