package acceptance

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/server/builtin"
	"muster/internal/testing/tier"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// Muster writes nothing to a server that is too old, and reports the reason. It recovers unaided
// once the server is upgraded.
func TestReleases_TooOldGetsNoWriteUntilItIsUpgraded(t *testing.T) {
	tier.Full(t)
	s := natstest.StartRelease(t, "2.11")
	p := launch(t, "serve", "--nats", s.URL(), "--http", "127.0.0.1:0")
	h := launch(t, "hive", "--name", "h1", "--nats", s.URL())
	sled := launch(t, "sled", "--part", "p", "--serial", "s", "--store", t.TempDir(), "--nats", s.URL())
	nc := natstest.Connect(t, s.URL())
	version := nc.ConnectedServerVersion()
	names := func(text string) bool {
		return strings.Contains(text, version) && strings.Contains(text, runtime.Needed)
	}
	natstest.Eventually(t, startLimit, "/readyz and the logs name both versions", func() bool {
		status, body := p.get("/readyz")
		return status == 503 && strings.Count(body, wire.ServerTooOld) >= 8 && names(body) &&
			names(p.err.String()) && names(h.err.String()) && names(sled.err.String())
	})
	for subject, body := range map[string]string{
		"muster.declare.set.h1.a": stateBody("up"), "muster.resolve.register.web.w1": `{"address":"10.0.0.1:80"}`, "muster.join.reset.r1": `{"confirm":"r1"}`,
	} {
		e := mustRequest(t, nc, subject, body).mustFailWith(t, wire.Unavailable)
		if e.Details["reason"] != wire.ServerTooOld || e.Details["server_version"] != version || e.Details["needed_version"] != runtime.Needed || !names(e.Message) {
			t.Errorf("%s: %s %v", subject, e.Message, e.Details)
		}
	}
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	for name := range js.StreamNames(testContext(t)).Name() {
		t.Errorf("created stream %s", name)
	}
	if n := strings.Count(p.err.String(), version); n != 1 {
		t.Errorf("the error is logged %d times: %s", n, p.err)
	}

	s.Stop()
	s.Become("2.14")
	s.Up()
	p.waitReady()
	mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
}

// A release created its buckets on an old server, which dropped the settings that it did not
// support.
func TestReleases_ReadyzNamesTheRepairForBucketsOfAnOldServer(t *testing.T) {
	tier.Full(t)
	s := natstest.StartRelease(t, "2.11")
	nc := natstest.Connect(t, s.URL())
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range runtime.Topology(builtin.Values(), 1) {
		if _, err := js.CreateStream(testContext(t), c); err != nil {
			t.Fatal(err)
		}
	}
	p := launch(t, "serve", "--nats", s.URL(), "--http", "127.0.0.1:0")
	natstest.Eventually(t, startLimit, "/readyz names the server", func() bool {
		_, body := p.get("/readyz")
		return strings.Count(body, wire.ServerTooOld) >= 11
	})
	mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustFailWith(t, wire.Unavailable)
	if n := wantedBucket(t, nc).stream().CachedInfo().State.LastSeq; n != 0 {
		t.Errorf("%d writes", n)
	}

	s.Stop()
	s.Become("2.15")
	s.Up()
	const repair = "nats stream edit KV_muster_wanted --allow-batch"
	natstest.Eventually(t, startLimit, "/readyz names the command", func() bool {
		_, body := p.get("/readyz")
		return strings.Contains(body, repair) && !strings.Contains(body, wire.ServerTooOld)
	})
	for _, c := range runtime.Topology(builtin.Values(), 1) { // as the commands do
		if _, err := js.UpdateStream(testContext(t), c); err != nil {
			t.Fatal(err)
		}
	}
	p.waitReady()
	mustRequest(t, nc, "muster.declare.set.h1.a", stateBody("up")).mustSucceed(t)
}
