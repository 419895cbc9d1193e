package natstest

import (
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// This file turns JetStream off and on in a running test server, to simulate a JetStream outage during
// which clients stay connected. n.srv is nil if the server is stopped or runs as a child process.

// workerStartupTime is how long a server needs to start its JetStream worker goroutines, on a busy
// machine with two cores.
const workerStartupTime = 300 * time.Millisecond

// DisableJetStream turns JetStream off in the running server, as a disk failure would. Connections,
// core NATS and the data on disk are unaffected. The test fails unless the node is a running
// in-process server with JetStream enabled.
//
// On a single server, JetStream API requests then time out, and publishing to a stream fails with
// "no responders". A cluster member stays in the JetStream peer set. If the member is the meta
// leader, the call blocks for the two seconds that the server waits for a successor. If n
// represents a whole cluster (see [Start]), JetStream is turned off on every member.
func (n *Node) DisableJetStream() {
	n.t.Helper()
	if n.cluster != nil {
		var wg sync.WaitGroup
		for _, member := range n.cluster.nodes {
			wg.Go(member.DisableJetStream)
		}
		wg.Wait()
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.srv == nil || !n.srv.JetStreamEnabled() {
		n.t.Fatalf("natstest: disable JetStream: server %s is not running in-process with JetStream enabled", n.name)
	}
	// Wait for the server's JetStream workers to start. In nats-server 2.15.2, a worker that starts
	// while JetStream is disabled caches that state and crashes on the first request after
	// EnableJetStream.
	<-time.After(time.Until(n.startedAt.Add(workerStartupTime)))
	config := n.srv.JetStreamConfig()
	disable := n.srv.DisableJetStream
	if n.srv.JetStreamIsClustered() {
		disable = n.srv.ShutdownJetStream // DisableJetStream would also leave the peer set
	}
	if err := disable(); err != nil {
		n.t.Fatalf("natstest: disable JetStream on server %s: %v", n.name, err)
	}
	n.savedJSConfig = config
}

// EnableJetStream reverses [Node.DisableJetStream]. Stored data is retained and clients stay
// connected. For about 20 ms during the call, JetStream API requests fail with "no responders", or
// with a permissions violation for users with restricted permissions.
//
// In nats-server 2.15.2, the server's previous subscription to the JetStream API stays active next
// to the new one. After each call, the server therefore handles every API request one additional
// time and drops the extra reply. Do not count API requests after calling EnableJetStream.
//
// The test fails if the node is a cluster member: use [Node.Restart], as an operator would have to.
// If n represents a whole cluster (see [Start]), EnableJetStream restarts all members, which
// disconnects their clients.
func (n *Node) EnableJetStream() {
	n.t.Helper()
	if n.cluster != nil {
		n.Restart()
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.srv == nil || n.savedJSConfig == nil {
		n.t.Fatalf("natstest: enable JetStream: server %s is stopped, or DisableJetStream was not called on it", n.name)
	}
	if n.srv.ClusterAddr() != nil {
		n.t.Fatalf("natstest: enable JetStream: server %s is in a cluster, use Restart", n.name)
	}
	resume := pauseAPI(n.srv)
	defer resume()
	config := *n.savedJSConfig
	config.StoreDir = n.dir // the saved path ends in "jetstream", which the server appends again
	if err := n.srv.EnableJetStream(&config); err != nil {
		n.t.Fatalf("natstest: enable JetStream on server %s: %v", n.name, err)
	}
	n.savedJSConfig, n.startedAt = nil, time.Now() // JetStream starts new workers
}

// pauseAPI redirects JetStream API requests to subjects without subscribers until resume is called.
// This avoids a data race in nats-server 2.15.2: enabling JetStream replaces the API request queue
// while client connections may be reading that field. The race detector would otherwise fail every
// test that had sent an API request.
func pauseAPI(srv *server.Server) (resume func()) {
	const apiSubjects, unusedSubjects = "$JS.API.>", "_NATSTEST.PAUSED.>"
	var paused []*server.Account
	if list, err := srv.Accountz(nil); err == nil {
		for _, name := range list.Accounts {
			if acc, err := srv.LookupAccount(name); err == nil && acc.AddMapping(apiSubjects, unusedSubjects) == nil {
				paused = append(paused, acc)
			}
		}
	}
	// A request that arrived before the redirection is queued within microseconds, but there is no
	// event to wait for, so sleep. Reading the queue lengths then takes the queues' locks, which
	// gives the race detector a happens-before edge from those requests to this goroutine.
	time.Sleep(20 * time.Millisecond)
	srv.Ipqueuesz(&server.IpqueueszOptions{All: true})
	return func() {
		for _, acc := range paused {
			acc.RemoveMapping(apiSubjects)
		}
	}
}
