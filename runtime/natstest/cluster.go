package natstest

import (
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/network"
)

// clusterTimeout bounds each wait for a cluster to become ready or to elect a leader. A split Raft
// vote is retried after up to 9 s, and the retry may split again.
const clusterTimeout = 60 * time.Second

// Cluster is a NATS cluster whose servers, called members, run inside the test process.
type Cluster struct {
	t        testing.TB
	nodes    []*Node
	urlCalls atomic.Uint32 // counts Node.URL calls, to hand out the members round-robin
}

// StartCluster starts a cluster of size servers and waits until all of them follow the same
// JetStream meta leader. size must be at least 2. A cluster needs real sockets, so it cannot run in
// [FakeTime], which has an in-memory network.
//
// Startup usually takes a third of a second, but a split Raft vote is retried only after 4 to 9 s
// (measured: one of 72 starts took 8 s). A new replicated stream elects its first leader in the
// same way, so create such a stream with a timeout above the JetStream client's default of 5 s.
//
// Members advertise each other's addresses to clients. A client that must stay connected to one
// member, or behind a [Proxy], needs nats.IgnoreDiscoveredServers.
func StartCluster(t testing.TB, size int, opts ...Option) *Cluster {
	t.Helper()
	if size < 2 {
		t.Fatalf("natstest: a cluster needs at least 2 servers, got %d; use Start for a single server", size)
	}
	c := reserveCluster(t, size, opts)
	c.start()
	return c
}

// reserveCluster allocates the ports and store directories of a cluster without starting it.
func reserveCluster(t testing.TB, size int, opts []Option) *Cluster {
	t.Helper()
	if network.Replaced() { // FakeTime has installed its in-memory network
		t.Fatal("natstest: a cluster needs real sockets, and so cannot run in fake time")
	}
	ports := make([]int, size)
	routes := make([]*url.URL, size)
	for i := range ports {
		ports[i] = reservePort(t)
		routes[i] = &url.URL{Scheme: "nats-route", Host: address(ports[i])}
	}
	t.Cleanup(func() {
		for _, port := range ports {
			releasePort(port)
		}
	})
	c := &Cluster{t: t}
	for i, port := range ports {
		name := fmt.Sprintf("natstest-%d", i)
		c.nodes = append(c.nodes, newNode(t, name, func() (*server.Options, error) {
			return memberOptions(name, port, routes, opts), nil
		}))
	}
	portsMu.Lock()
	defer portsMu.Unlock()
	for _, member := range c.nodes {
		reservedPorts[member.port].clusterSize = size
	}
	return c
}

// start starts all members and waits until the cluster is ready.
func (c *Cluster) start() {
	c.t.Helper()
	for _, n := range c.nodes {
		n.Up()
	}
	c.WaitReady()
}

// memberOptions returns the server options of the member whose route listener is on port. opts may
// tune the cluster (NoAdvertise, pool size), but cannot change its name, address or routes.
func memberOptions(name string, port int, routes []*url.URL, opts []Option) *server.Options {
	o := baseOptions(name, opts)
	o.Cluster.Name, o.Cluster.Host, o.Cluster.Port = "natstest", loopback, port
	o.Routes = routes
	return o
}

// Node returns the member with index i, counting from 0.
func (c *Cluster) Node(i int) *Node { return c.nodes[i] }

// URLs returns the client URLs of all members, including stopped members.
func (c *Cluster) URLs() []string {
	urls := make([]string, len(c.nodes))
	for i, n := range c.nodes {
		urls[i] = n.URL()
	}
	return urls
}

// URL returns the client URLs of all members, joined by commas as nats.Connect expects.
func (c *Cluster) URL() string { return strings.Join(c.URLs(), ",") }

// WaitReady waits until the running members have routes to each other, follow the same meta leader,
// and have caught up on all their streams and consumers. Call it after [Node.Up] if the test needs
// the restarted member to have rejoined.
func (c *Cluster) WaitReady() {
	c.t.Helper()
	Eventually(c.t, clusterTimeout, "the cluster is connected, has a meta leader and has caught up", c.isReady)
}

// isReady reports whether the condition of [Cluster.WaitReady] holds. Members without JetStream
// only need their routes.
func (c *Cluster) isReady() bool {
	up := c.runningServers()
	var leader *server.Server
	for _, srv := range up {
		if srv.NumRemotes() < len(up)-1 {
			return false
		}
		if !srv.JetStreamEnabled() {
			continue
		}
		if srv.JetStreamIsLeader() {
			leader = srv
		}
		if srv.Healthz(&server.HealthzOptions{}).Status != "ok" {
			return false
		}
	}
	withJetStream := 0
	for _, srv := range up {
		if srv.JetStreamEnabled() {
			withJetStream++
		}
	}
	return withJetStream == 0 || leader != nil && len(leader.JetStreamClusterPeers()) == withJetStream
}

func (c *Cluster) runningServers() []*server.Server {
	var up []*server.Server
	for _, n := range c.nodes {
		if srv := n.Server(); srv != nil {
			up = append(up, srv)
		}
	}
	return up
}

// StreamLeader waits until the stream has a leader and returns that member. It searches all
// accounts for the stream.
func (c *Cluster) StreamLeader(stream string) *Node {
	c.t.Helper()
	var leader *Node
	Eventually(c.t, clusterTimeout, "stream "+stream+" has a leader", func() bool {
		leader, _ = c.findStreamLeader(stream)
		return leader != nil
	})
	return leader
}

// findStreamLeader returns the stream's current leader and the name of the stream's account. The
// node is nil if the stream has no leader.
func (c *Cluster) findStreamLeader(stream string) (*Node, string) {
	for _, n := range c.nodes {
		srv := n.Server()
		if srv == nil {
			continue
		}
		list, err := srv.Accountz(nil)
		if err != nil {
			continue // the server is shutting down
		}
		for _, account := range list.Accounts {
			if srv.JetStreamIsStreamLeader(account, stream) {
				return n, account
			}
		}
	}
	return nil, ""
}

// StepDown makes the stream's leader step down and waits until another member has become leader.
// The stream must have more than one replica.
func (c *Cluster) StepDown(stream string) {
	c.t.Helper()
	old := c.StreamLeader(stream)
	var lastRequest time.Time
	Eventually(c.t, clusterTimeout, "stream "+stream+" has a leader other than "+old.name, func() bool {
		current, account := c.findStreamLeader(stream)
		if current != old {
			return current != nil
		}
		// The old leader may be re-elected, so repeat the request, at most once per second.
		if srv := old.Server(); srv != nil && time.Since(lastRequest) > time.Second {
			lastRequest = time.Now()
			if err := srv.JetStreamStepdownStream(account, stream); err != nil {
				c.t.Logf("natstest: step down from stream %s: %v", stream, err)
			}
		}
		return false
	})
}
