package natstest

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/internal/testing/tier"
)

// With NATSTEST_SERVERS=3, the Node that Reserve returns is a cluster that behaves like one
// server.
func TestClusterAsOneNode(t *testing.T) {
	tier.Slow(t)
	setServerCount("3") // set before parallel tests start
	n := Reserve(t)
	setServerCount("1")
	t.Parallel()
	n.Up()
	if peers := n.cluster.nodes; len(peers) != 3 {
		t.Fatalf("%d servers", len(peers))
	}
	p := StartProxy(t, n.URL())
	for url, want := range map[string]int{
		n.URL(): 3, p.URL(): 3, strings.Replace(n.URL(), "//", "//me:secret@", 1): 3, StartOne(t).URL(): 1, StartProxy(t, "nats://127.0.0.1:1").URL(): 1,
	} {
		if got := Copies(url, 1); got != want {
			t.Errorf("%d copies at %s, want %d", got, url, want)
		}
	}

	nc := Connect(t, p.URL())
	if others := nc.DiscoveredServers(); len(others) != 0 {
		t.Errorf("a client discovered %q", others)
	}
	kv := ensureBucket(t, nc, "b", Copies(p.URL(), 1))
	eventuallyPut(t, kv, "k", "v")
	n.DisableJetStream()
	for _, member := range n.cluster.nodes {
		if member.Server().JetStreamEnabled() {
			t.Errorf("%s has JetStream", member.name)
		}
	}
	n.EnableJetStream() // restarts the members
	eventuallyHas(t, kv, "k", "v")
	n.Stop()
	Eventually(t, waitTimeout, "the client is disconnected", func() bool { return !nc.IsConnected() })
	for _, member := range n.cluster.nodes {
		if member.Server() != nil {
			t.Errorf("%s is up", member.name)
		}
	}
	if _, err := nats.Connect(n.URL()); err == nil {
		t.Error("connected without a server")
	}
}
