package runtime_test

import (
	"context"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

func TestStoreOnCluster(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	p := onNodes(t, 3, c.Node(0).URL(), c.Node(1).URL())
	for _, cases := range conformanceSuite {
		for name, run := range cases {
			// The cases run one at a time, so that none delays another on the shared connections.
			t.Run(name, func(t *testing.T) { run(t, p, name) })
		}
	}
}

func TestStoreBucketFullOnCluster(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	bucketFull(t, newRawBucket(t, natstest.StartCluster(t, 3).Node(0).URL(), 3))
}

// stopAllBut leaves one member of a cluster of three without a majority.
func stopAllBut(c *natstest.Cluster, survivor *natstest.Node) {
	for i := range 3 {
		if c.Node(i) != survivor {
			c.Node(i).Stop()
		}
	}
}

// The bucket's leader survives but loses its majority, which takes it some seconds to notice.
func TestStoreQuorumLoss(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	bucketOf(t, connect(t, c.Node(0).URL(), 3), testBucket)
	leader := c.StreamLeader(wire.BucketStream(testBucket.Name))
	l := newProxiedBus(t, leader.URL(), 3)
	update(t, l.store, "known", request("known", "before", "body"), add("a"))
	l.awaitPoll(t)
	stopAllBut(c, leader)
	try := func() (store.Result[tally], error) {
		return l.store.Update(within(t), "known", request("known", "while-away", "body"), add("a"))
	}
	for range 3 {
		natstest.Eventually(t, limit, "the update is rejected as unavailable, or its outcome is unknown", func() bool {
			_, err := try()
			if err == nil || !wire.AsError(err).Code.Retryable() {
				t.Fatalf("an update without a majority: got %v, want a retryable error", err)
			}
			e := wire.AsError(err)
			return e.Code == wire.Unavailable || e.Details["outcome"] == wire.Unknown
		})
	}
	for i := range 3 {
		c.Node(i).Up()
	}
	c.WaitReady()
	var r store.Result[tally]
	natstest.Eventually(t, 2*limit, "the retry succeeds", func() bool {
		var err error
		r, err = try()
		return err == nil
	})
	wantChanged(t, r, tally{"a": 2})
	wantSame(t, "the retry of an earlier request", store.Result[tally]{Revision: history(t, l.log, "known")[0].Revision, Changed: true, Doc: tally{"a": 1}},
		update(t, l.store, "known", request("known", "before", "body"), add("a")))
}

// An isolated leader keeps answering for up to 20 s, but the others can elect a new one after 4 s.
// A read that starts later than that must not succeed.
func TestStoreRejectsReadsFromAnIsolatedLeader(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const earliestElection = 4 * time.Second
	c := natstest.StartCluster(t, 3)
	bucketOf(t, connect(t, c.Node(0).URL(), 3), testBucket)
	leader := c.StreamLeader(wire.BucketStream(testBucket.Name))
	log := bucketOf(t, connect(t, leader.URL(), 3), testBucket)
	s := newStore(log)
	update(t, s, "key", store.Origin{}, add("a"))
	stopAllBut(c, leader)
	cut := time.Now()
	natstest.Eventually(t, limit, "views are rejected as unavailable", func() bool {
		age := time.Since(cut)
		mustFail := age >= earliestElection
		r, err := s.View(within(t), "key")
		if err == nil && mustFail {
			t.Fatalf("%v after the cut, a view returned %+v", age, r)
		}
		if keys, err := log.Keys(within(t)); err == nil && mustFail {
			t.Fatalf("%v after the cut, Keys returned %v", age, keys)
		}
		return age > earliestElection+2*time.Second && wire.AsError(err).Code == wire.Unavailable
	})
}

func TestStoreBucketDeletedOnCluster(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	l := newProxiedBus(t, natstest.StartCluster(t, 3).Node(0).URL(), 3)
	bucketDeleted(t, l, func() {
		natstest.Eventually(t, limit, "views and updates report the missing bucket", func() bool {
			_, viewErr := l.store.View(within(t), "known")
			_, updateErr := l.store.Update(within(t), "known", store.Origin{}, add("a"))
			if viewErr == nil || updateErr == nil {
				t.Fatalf("without a bucket, a view returned %v and an update %v", viewErr, updateErr)
			}
			return wire.AsError(viewErr).Details["reason"] == wire.BucketMissing &&
				wire.AsError(updateErr).Details["reason"] == wire.BucketMissing
		})
	})
}

func TestMirrorOnAClusterWithoutItsLeader(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	l := newProxiedBus(t, c.Node(0).URL(), 3)
	m := newMirror(t, l, false)
	m.put(t, "key", "old")
	m.awaitValue(t, limit, "key", "old")
	for c.StreamLeader(wire.BucketStream(testBucket.Name)) == c.Node(0) {
		c.StepDown(wire.BucketStream(testBucket.Name))
	}
	c.StreamLeader(wire.BucketStream(testBucket.Name)).Stop()
	natstest.Eventually(t, limit, "the new leader accepts a write", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err := m.kv.PutString(ctx, "key", "new")
		return err == nil
	})
	m.awaitValue(t, limit, "key", "new")
	m.awaitFresh(t, limit)
}

// An isolated server keeps sending heartbeats with its last known state. They do not prove that the
// mirror is current.
func TestMirrorOnAnIsolatedServer(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	l := newProxiedBus(t, c.Node(0).URL(), 3)
	m := newMirror(t, l, false)
	m.put(t, "key", "old")
	m.awaitValue(t, limit, "key", "old")
	c.Node(1).Stop()
	c.Node(2).Stop()
	m.awaitStale(t, limit) // an isolated leader needs some time to notice
	if got := text(m.Mirror, "key"); got != "old" {
		t.Errorf("on the isolated server, the mirror has %q", got)
	}
	c.Node(1).Up()
	c.Node(2).Up()
	m.awaitFresh(t, 2*limit)
}

func TestStoreAppliesOnceAcrossMemberRestarts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	a := bucketOf(t, connect(t, c.Node(0).URL(), 3), testBucket)
	b := bucketOf(t, connect(t, c.Node(1).URL(), 3), testBucket)
	stream := wire.BucketStream(testBucket.Name)
	exactlyOnce(t, [2]store.Log{a, b}, func(round int) {
		if round == 0 {
			c.StepDown(stream)
			return
		}
		c.StreamLeader(stream).Restart()
		c.WaitReady()
	})
}

func TestAssumeOfThreeServers(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := newRawBucket(t, natstest.StartCluster(t, 3).Node(0).URL(), 3)
	r.firstWrite(t)
	for _, list := range assumptions {
		for name, run := range list {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				run(t, r, name)
			})
		}
	}
}
