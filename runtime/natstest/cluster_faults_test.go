package natstest

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
)

func TestCluster(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	began := time.Now()
	c := StartCluster(t, 3, MaxPayload(8192))
	t.Logf("three nodes are ready after %v", time.Since(began).Round(time.Millisecond))
	if got := strings.Split(c.URL(), ","); len(got) != 3 || got[1] != c.Node(1).URL() || c.URLs()[2] != c.Node(2).URL() {
		t.Errorf("URLs %q of %q", got, c.URLs())
	}
	nc := Connect(t, c.URL())
	if nc.MaxPayload() != 8192 {
		t.Errorf("max payload is %d", nc.MaxPayload())
	}
	kv := ensureBucket(t, nc, "b", 3)
	eventuallyPut(t, kv, "k", "v")

	t.Run("routes", func(t *testing.T) {
		serveEcho(t, Connect(t, c.Node(0).URL()), "echo")
		far := Connect(t, c.Node(2).URL())
		Eventually(t, waitTimeout, "the subscription has reached the other server", func() bool {
			_, err := far.Request("echo", nil, waitTimeout)
			return !errors.Is(err, nats.ErrNoResponders)
		})
		expectEcho(t, far, "echo")
	})

	t.Run("step down", func(t *testing.T) {
		old := c.StreamLeader("KV_b")
		began := time.Now()
		c.StepDown("KV_b")
		t.Logf("stepped down after %v", time.Since(began).Round(time.Millisecond))
		if now := c.StreamLeader("KV_b"); now == old {
			t.Errorf("%s leads again", now.name)
		}
		eventuallyHas(t, kv, "k", "v")
	})

	t.Run("survives the stop of a node", func(t *testing.T) {
		leader := c.StreamLeader("KV_b")
		follower := c.Node(0)
		if follower == leader {
			follower = c.Node(1)
		}
		for _, n := range []*Node{leader, follower} {
			began := time.Now()
			since := func() time.Duration { return time.Since(began).Round(time.Millisecond) }
			n.Stop()
			stopped := since()
			eventuallyPut(t, kv, "k", n.name)
			written := since()
			c.WaitReady() // the two remaining servers
			eventuallyHas(t, kv, "k", n.name)
			n.Up()
			c.WaitReady()
			t.Logf("down after %v, written after %v, recovered after %v", stopped, written, since())
		}
	})
}

// clusterWithBucket starts three servers and creates a bucket that is replicated on all of them.
func clusterWithBucket(t *testing.T) (*Cluster, jetstream.KeyValue) {
	t.Helper()
	c := StartCluster(t, 3)
	return c, ensureBucket(t, Connect(t, c.URL()), "b", 3)
}

func TestCluster_stopsWithoutAMajority(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, kv := clusterWithBucket(t)
	leader := c.StreamLeader("KV_b")
	var others []*Node
	for i := range 3 {
		if n := c.Node(i); n != leader {
			others = append(others, n)
			n.Stop()
		}
	}
	ctx, cancel := contextWithTimeout(t, 500*time.Millisecond)
	defer cancel()
	if _, err := kv.PutString(ctx, "k", "minority"); err == nil {
		t.Error("one server of three accepted a write")
	}
	for _, n := range others {
		n.Up()
	}
	c.WaitReady()
	eventuallyPut(t, kv, "k", "again")
}

func TestCluster_allRestarted(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, kv := clusterWithBucket(t)
	eventuallyPut(t, kv, "k", "last")
	for i := range 3 {
		c.Node(i).Stop()
	}
	began := time.Now()
	for i := range 3 {
		c.Node(i).Up()
	}
	c.WaitReady()
	t.Logf("three nodes are ready again after %v", time.Since(began).Round(time.Millisecond))
	eventuallyHas(t, kv, "k", "last")
}

func TestCluster_jetStreamOutageOnOneNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, kv := clusterWithBucket(t)
	leader := c.StreamLeader("KV_b")
	began := time.Now()
	since := func() time.Duration { return time.Since(began).Round(time.Millisecond) }
	leader.DisableJetStream()
	t.Logf("JetStream disabled after %v", since())
	eventuallyPut(t, kv, "k", "without it")
	t.Logf("written after %v", since())
	if now := c.StreamLeader("KV_b"); now == leader {
		t.Errorf("%s leads without JetStream", now.name)
	}
	c.WaitReady() // the two servers with JetStream
	t.Logf("ready without the node after %v", since())
	if got := captureFatal(t, func(tb testing.TB) { leader.t = tb; leader.EnableJetStream() }); !strings.Contains(got, "use Restart") {
		t.Errorf("enable JetStream in a cluster: %q", got)
	}
	leader.t = t
	leader.Restart()
	c.WaitReady()
	eventuallyHas(t, kv, "k", "without it")
}

// eventuallyPut retries the write until it succeeds, because the bucket may briefly have no leader.
func eventuallyPut(t *testing.T, kv jetstream.KeyValue, key, value string) {
	t.Helper()
	Eventually(t, waitTimeout, "key "+key+" is written", func() bool {
		ctx, cancel := contextWithTimeout(t, time.Second)
		defer cancel()
		_, err := kv.PutString(ctx, key, value)
		return err == nil
	})
}
