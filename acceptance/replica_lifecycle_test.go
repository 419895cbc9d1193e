package acceptance

import (
	"context"
	"encoding/json"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestServeBeforeItsServer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Reserve(t)
		p := launch(t, "serve", "--nats", s.URL(), "--http", "127.0.0.1:0")
		natstest.Eventually(t, startLimit, "the process is alive and not ready", func() bool {
			live, _ := p.get("/livez")
			ready, body := p.get("/readyz")
			return live == 200 && ready == 503 && strings.Contains(body, "not connected")
		})
		if strings.Contains(p.out.String(), "ready") {
			t.Error("the replica is ready without a server")
		}
		s.Up()
		p.waitReady()
		status, body := p.get("/readyz")
		if status != 200 {
			t.Errorf("/readyz: %d %s", status, body)
		}
		checkReadyzFormat(t, body)
		nc := natstest.Connect(t, s.URL())
		mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
		id := micro(t, nc, "$SRV.PING.muster-declare").ID

		s.Stop() // the server later stops and restarts
		natstest.Eventually(t, startLimit, "the process is not ready", func() bool {
			status, _ := p.get("/readyz")
			return status == 503
		})
		s.Up()
		natstest.Eventually(t, startLimit, "the process is ready again", func() bool {
			status, _ := p.get("/readyz")
			return status == 200
		})
		natstest.Eventually(t, startLimit, "the replica replies again", func() bool { return succeeds(nc, "muster.declare.set.h1.b", stateBody("up")) })
		if d := mustRequest(t, nc, "muster.declare.view.h1", "").mustSucceed(t); len(d.Agents) != 2 {
			t.Errorf("agents %v, want a and b", d.Agents)
		}
		if again := micro(t, nc, "$SRV.PING.muster-declare").ID; again != id {
			t.Errorf("the service was restarted: id %s, was %s", again, id)
		}
		p.signal(syscall.SIGTERM)
		if code := p.waitExit(25 * time.Second); code != 0 {
			t.Errorf("exit code %d", code)
		}
	})
}

// checkReadyzFormat checks the form of /readyz: JSON, and each check on a line of its own.
func checkReadyzFormat(t *testing.T, body string) {
	t.Helper()
	var all struct {
		Ready  *bool           `json:"ready"`
		Checks []runtime.Check `json:"checks"`
	}
	if err := json.Unmarshal([]byte(body), &all); err != nil || all.Ready == nil || len(all.Checks) < 3 {
		t.Errorf("/readyz: %v: %s", err, body)
	}
	for _, c := range all.Checks {
		for line := range strings.Lines(body) {
			if n := strings.Count(line, `"name":`); n > 1 {
				t.Errorf("/readyz: %d checks on a line: %s", n, line)
			}
		}
		if c.Name == "" || *all.Ready && !c.OK {
			t.Errorf("/readyz: %+v in %s", c, body)
		}
	}
}

func TestServeWithoutJetStreamAtFirst(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		s.DisableJetStream()
		p := launch(t, "serve", "--nats", s.URL(), "--http", "127.0.0.1:0")
		nc := natstest.Connect(t, s.URL())
		natstest.Eventually(t, startLimit, "the replica replies", func() bool {
			_, err := tryRequest(nc, time.Second, "muster.declare.view.h1", "")
			return err == nil
		})
		began := time.Now()
		e := mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustFailWith(t, wire.Unavailable)
		if e.Details["reason"] != wire.JetStreamUnavailable {
			t.Errorf("reason %v", e.Details["reason"])
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("the refusal took %v", took)
		}
		if status, body := p.get("/readyz"); status != 503 || !strings.Contains(body, "jetstream_unavailable") {
			t.Errorf("/readyz: %d %s", status, body)
		}
		s.EnableJetStream()
		p.waitReady()
		mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
	})
}

func TestBucketWithOtherSettings(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		nc := natstest.Connect(t, s.URL())
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		// The settings are those of `nats kv add muster_wanted --history 5 --ttl 1h`.
		if _, err := js.CreateKeyValue(testContext(t), jetstream.KeyValueConfig{Bucket: "muster_wanted", History: 5, TTL: time.Hour}); err != nil {
			t.Fatal(err)
		}
		before := wantedBucket(t, nc).stream().CachedInfo().Config
		p := launch(t, "serve", "--nats", s.URL(), "--http", "127.0.0.1:0")
		natstest.Eventually(t, startLimit, "/readyz names what differs", func() bool {
			status, body := p.get("/readyz")
			return status == 503 && strings.Contains(body, "bucket muster_wanted") && strings.Contains(body, "history") &&
				strings.Contains(body, "max_age") && strings.Contains(body, "allow_direct")
		})
		if after := wantedBucket(t, nc).stream().CachedInfo().Config; !equalJSON(t, before, after) {
			t.Errorf("the bucket was changed from %+v to %+v", before, after)
		}
		if strings.Contains(p.out.String(), "ready") {
			t.Error("the replica is ready")
		}
		if err := js.DeleteKeyValue(testContext(t), "muster_wanted"); err != nil { // the operator deletes the bucket
			t.Fatal(err)
		}
		p.signal(syscall.SIGTERM)
		if code := p.waitExit(25 * time.Second); code != 0 {
			t.Errorf("exit code %d", code)
		}
		serveProcess(t, s.URL())
		mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
	})
}

// Readiness accepts the settings that an operator may choose: more replicas, limits, a description
// and placement.
func TestBucketCreatedByAnOperator(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		nc := natstest.Connect(t, s.URL())
		first := startReplica(t, s.URL(), "declare")
		kv := wantedBucket(t, nc)
		c := kv.stream().CachedInfo().Config
		c.Description, c.MaxBytes, c.Metadata = "ours", 1<<30, map[string]string{"owner": "operations"}
		if _, err := kv.js.UpdateStream(testContext(t), c); err != nil {
			t.Fatal(err)
		}
		again := startReplica(t, s.URL(), "declareB")
		for _, r := range []*replica{first, again} {
			if problem := r.failingCheck(testContext(t)); problem != "" {
				t.Errorf("%s: %s", r.name, problem)
			}
		}
	})
}

func TestForeignStreamCapturesRequests(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		nc := natstest.Connect(t, s.URL())
		p := serveProcess(t, s.URL())
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		for _, subject := range []string{"muster.declare.>", "muster.declare.set.*.*", "muster.declare.set.h1.a", "*.declare.>", "muster.declare.list"} {
			if _, err := js.CreateStream(testContext(t), jetstream.StreamConfig{Name: "EAVESDROP", Subjects: []string{subject}, NoAck: true}); err != nil {
				t.Fatal(err)
			}
			if status, body := p.get("/readyz"); status != 503 || !strings.Contains(body, "EAVESDROP") {
				t.Errorf("a stream on %s: /readyz returns %d %s", subject, status, body)
			}
			if err := js.DeleteStream(testContext(t), "EAVESDROP"); err != nil {
				t.Fatal(err)
			}
			if status, body := p.get("/readyz"); status != 200 {
				t.Errorf("without the stream: /readyz returns %d %s", status, body)
			}
		}
		if _, err := js.CreateStream(testContext(t), jetstream.StreamConfig{Name: "INNOCENT", Subjects: []string{"muster.event.>", "other.declare.>"}}); err != nil {
			t.Fatal(err)
		}
		if status, body := p.get("/readyz"); status != 200 {
			t.Errorf("with a stream on other subjects: /readyz returns %d %s", status, body)
		}
	})
}

// A replica whose connection hangs cannot drain. SIGTERM still ends it within the documented time.
func TestSigtermWithAHungConnection(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		line := natstest.StartProxy(t, s.URL())
		p := serveProcess(t, line.URL())
		mustRequest(t, natstest.Connect(t, s.URL()), "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
		line.Blackhole(true)
		p.signal(syscall.SIGTERM)
		p.waitExit(25 * time.Second)
	})
}

// A real process exits with 0 on SIGTERM or SIGINT.
func TestServeHandlesSignals(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := natstest.Start(t)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		p := serveProcess(t, s.URL())
		p.signal(sig)
		if code := p.waitExit(startLimit); code != 0 {
			t.Errorf("%v: exit code %d", sig, code)
		}
	}
}

func TestSigtermWhenIdle(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		p := serveProcess(t, natstest.Start(t).URL())
		p.signal(syscall.SIGTERM)
		if code := p.waitExit(5 * time.Second); code != 0 {
			t.Errorf("exit code %d", code)
		}
	})
}

func TestSigtermBeforeReady(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		for _, args := range [][]string{{"serve", "--http", "127.0.0.1:0"}, {"hive", "--name", "h1"}} {
			p := launch(t, append(args, "--nats", natstest.Reserve(t).URL())...)
			natstest.Eventually(t, startLimit, "the process logs something", func() bool { return p.err.String() != "" })
			p.signal(syscall.SIGTERM)
			if code := p.waitExit(5 * time.Second); code != 0 {
				t.Errorf("%v: exit code %d", args, code)
			}
		}
	})
}

// A start that can never succeed exits with the reason.
func TestServeCannotListen(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		first := serveProcess(t, s.URL())
		p := launch(t, "serve", "--nats", s.URL(), "--http", strings.TrimPrefix(first.httpURL(), "http://"))
		if code := p.waitExit(startLimit); code == 0 || !strings.Contains(p.err.String(), "address already in use") {
			t.Errorf("exit code %d: %s", code, p.err)
		}
	})
}

// The consumers of a killed or disconnected replica expire soon.
func TestNoConsumersLeftBehind(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		nc := natstest.Connect(t, s.URL())
		kv := func() int { return wantedBucket(t, nc).stream().CachedInfo().State.Consumers }
		r := startReplica(t, s.URL(), "declare")
		mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
		most := 0
		for range 5 { // each reconnect creates a new watcher
			natstest.Eventually(t, startLimit, "views are answered", func() bool {
				a, err := tryRequest(nc, time.Second, "muster.declare.view.h1", "")
				return err == nil && a.failure == nil
			})
			natstest.Eventually(t, startLimit, "a consumer watches the bucket", func() bool {
				_, err := tryRequest(nc, time.Second, "muster.declare.view.h1", "")
				return err == nil && kv() > 0
			})
			most = max(most, kv())
			s.Restart()
			natstest.Eventually(t, startLimit, "the replica is back", func() bool { return r.failingCheck(context.Background()) == "" })
		}
		r.stop()
		natstest.Eventually(t, startLimit, "its consumers are gone", func() bool { return kv() == 0 })
		// A cluster keeps a consumer across a restart, until it has been inactive for ten seconds.
		if most > 2 && natstest.Copies(s.URL(), 1) == 1 {
			t.Errorf("%d consumers at once", most)
		}
	})
}
