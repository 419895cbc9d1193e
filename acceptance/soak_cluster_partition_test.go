package acceptance

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

// This file holds the network partition fault of TestClusterFaults.

// partitionDuration is how long the partition lasts after the majority has resumed writing. The
// isolated server keeps acting as stream leader for 10 to 20 s, while the majority elects a new one
// after 4 to 9 s, so for a while there are two leaders.
const partitionDuration = 5 * time.Second

// partitionLeader isolates the server that leads the bucket of declarations, with a replica and a
// client on each side of the partition. On the minority side, writes must fail, and a read must
// either fail, be marked stale, or include what the majority has acknowledged.
func (w *clusterFaultTest) partitionLeader() {
	s, other := w.servers[0], w.servers[1]
	for _, server := range []*natsProcess{s, other} {
		p := w.startReplicaAt(server.url)
		defer func() {
			p.signal(syscall.SIGTERM)
			if code := p.waitExit(startLimit); code != 0 {
				w.t.Errorf("exit code %d after SIGTERM", code)
			}
		}()
	}
	c := partitionClient{
		minority: natstest.Connect(w.t, s.url, nats.IgnoreDiscoveredServers()),
		majority: natstest.Connect(w.t, other.url, nats.IgnoreDiscoveredServers()),
	}
	defer c.minority.Close()
	defer c.majority.Close()
	natstest.Eventually(w.t, recoveryLimit, "the server leads the declarations", func() bool {
		if leaderOf(w.t, w.nc(0), "KV_muster_wanted") == s.name {
			return true
		}
		_, _ = w.nc(0).Request("$JS.API.STREAM.LEADER.STEPDOWN.KV_muster_wanted", fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, s.name), time.Second)
		return false
	})

	s.setPartitioned(true)
	defer func() {
		s.setPartitioned(false)
		w.waitStreamsCurrent()
		s.waitHealthy(len(w.servers))
	}()
	began := time.Now()
	var writer sync.WaitGroup
	writer.Go(func() {
		for c.sinceFirstWrite() < partitionDuration && time.Since(began) < recoveryLimit {
			c.write()
		}
	})
	for c.sinceFirstWrite() < partitionDuration && time.Since(began) < recoveryLimit {
		if err := c.read(); err != nil {
			w.t.Error(err)
			break
		}
	}
	writer.Wait()
	if c.sinceFirstWrite() == 0 || c.replies == 0 {
		w.t.Errorf("want progress on both sides: the majority wrote for %v, and the minority replied to %d requests", c.sinceFirstWrite(), c.replies)
	}
	w.t.Logf("the majority resumed after %v; the minority replied to %d requests, %d of them with a final result",
		(time.Since(began) - c.sinceFirstWrite()).Round(time.Millisecond), c.replies, c.definite)
}

// waitStreamsCurrent waits until all replicas of workloadStreams have caught up. The server's own
// health check is not enough: after a partition it passes until the server learns of the new
// leader.
func (w *clusterFaultTest) waitStreamsCurrent() {
	js, err := jetstream.New(w.nc(1))
	if err != nil {
		w.t.Fatal(err)
	}
	for _, stream := range workloadStreams {
		natstest.Eventually(w.t, recoveryLimit, "the replicas of "+stream+" are current", func() bool {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			s, err := js.Stream(ctx, stream)
			return err == nil && !slices.ContainsFunc(s.CachedInfo().Cluster.Replicas, func(r *jetstream.PeerInfo) bool {
				return !r.Current || r.Active == 0 || r.Active > 2*time.Second
			})
		})
	}
}

// partitionClient writes on the majority side of a partition and reads on the minority side.
type partitionClient struct {
	minority, majority *nats.Conn // connections to the isolated server and to another server
	replies, definite  int        // minority replies: all, and those that are not retryable errors

	mu         sync.Mutex
	firstWrite time.Time // first successful write on the majority side
	revision   uint64    // latest revision acknowledged on the majority side
	registered time.Time // when a backend was registered on the majority side
}

// sinceFirstWrite returns how long the majority has been accepting writes, or 0 if it has not yet.
func (c *partitionClient) sinceFirstWrite() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.firstWrite.IsZero() {
		return 0
	}
	return time.Since(c.firstWrite)
}

// partitionTimeout is the request timeout on both sides. It is short because requests routed across
// the partition are lost.
const partitionTimeout = 300 * time.Millisecond

// write changes a declaration on the majority side. It also registers a backend there, once.
func (c *partitionClient) write() {
	a, err := tryRequest(c.majority, partitionTimeout, "muster.declare.set.cut.a", stateBody([]string{"up", "paused"}[rand.IntN(2)]), wire.HeaderTimeout, partitionTimeout.String())
	if err != nil || a.failure != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.revision = a.decl.Revision
	if c.firstWrite.IsZero() {
		c.firstWrite = time.Now()
	}
	if c.registered.IsZero() {
		a, err := tryRequest(c.majority, partitionTimeout, "muster.resolve.register.cut.b", `{"address":"[fd00::8]:80","ttl":"1m"}`, wire.HeaderTimeout, partitionTimeout.String())
		if err == nil && a.failure == nil {
			c.registered = time.Now()
		}
	}
}

// read sends a view, a set and a lookup on the minority side. It returns an error if a reply is
// wrong without being marked as retryable or stale.
func (c *partitionClient) read() error {
	send := func(subject, body string) (a parsedReply, definite bool) {
		a, err := tryRequest(c.minority, partitionTimeout, subject, body, wire.HeaderTimeout, partitionTimeout.String())
		if err != nil {
			return a, false
		}
		c.replies++
		if a.failure != nil && a.failure.Retryable {
			return a, false
		}
		c.definite++
		return a, true
	}
	c.mu.Lock()
	revision, registered := c.revision, c.registered
	c.mu.Unlock()
	if a, definite := send("muster.declare.view.cut", ""); definite && a.decl.Revision < revision {
		return fmt.Errorf("revision %d was acknowledged, but a view on the minority side returned %s", revision, a.raw)
	}
	// A set that changes nothing needs no write and may succeed.
	if a, definite := send("muster.declare.set.inside.a", stateBody("up")); definite && (a.failure != nil || a.decl.Changed) {
		return fmt.Errorf("the isolated server accepted a write: %s", a.raw)
	}
	sent := time.Now()
	a, definite := send("muster.resolve.lookup.cut", "")
	if !definite || registered.IsZero() || sent.Sub(registered) < 3*time.Second {
		return nil
	}
	var got wire.Answer
	if err := json.Unmarshal(a.raw, &got); err != nil {
		return err
	}
	if got.Status != wire.StatusStale && len(got.Backends) != 1 {
		return fmt.Errorf("a backend was registered %v ago, but a lookup on the minority side returned %s", sent.Sub(registered), a.raw)
	}
	return nil
}
