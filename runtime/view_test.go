package runtime_test

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// viewCases cover reads. The store validates its cache for many readers at once where it can, which
// must never make a read stale.
var viewCases = conformance{
	"ViewIncludesEveryAcknowledgedWrite": neverOlder,
	"ViewSeesManualChangesImmediately":   seesManualChanges,
}

func neverOlder(t *testing.T, p *bucketFixture, key string) {
	writers := [2]*store.Store[tally]{newStore(p.replicas[0]), newStore(p.replicas[1])}
	const callers, rounds = 8, 60
	var all errgroup.Group
	for c := range callers {
		wrote, seen, own := writers[c%2], writers[(c+1)%2], fmt.Sprintf("%s-%d", key, c/4)
		all.Go(func() error {
			for range rounds {
				var r, v store.Result[tally]
				if err := retryInRealTime(store.Origin{}, func() (err error) { r, err = wrote.Update(within(t), own, store.Origin{}, add("a")); return err }); err != nil {
					return err
				}
				if err := retryInRealTime(store.Origin{}, func() (err error) { v, err = seen.View(within(t), own); return err }); err != nil {
					return err
				}
				if v.Revision < r.Revision || v.Doc["a"] < r.Doc["a"] {
					return fmt.Errorf("one replica acknowledged revision %d, %v, then the other showed %d, %v", r.Revision, r.Doc, v.Revision, v.Doc)
				}
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		t.Error(err)
	}
}

func seesManualChanges(t *testing.T, p *bucketFixture, key string) {
	s := newStore(p.replicas[0])
	for i := range 30 {
		update(t, s, key, store.Origin{}, set("a", -1))
		view(t, s, key)
		p.put(t, key, fmt.Sprintf(`{"a":%d}`, i))
		wantDoc(t, view(t, s, key), tally{"a": i})
		p.remove(t, key, i%2 == 0)
		if r := view(t, s, key); r.Revision != 0 || len(r.Doc) != 0 {
			t.Fatalf("round %d: removed by hand, and still shown at revision %d: %v", i, r.Revision, r.Doc)
		}
	}
}

// awaitCachedViews waits until views of key are served from the cache, without reading the key.
func (l *proxiedBus) awaitCachedViews(t *testing.T, key string) {
	t.Helper()
	var reads atomic.Int64
	l.proxy.OnClientBytes(func(b []byte) {
		if bytes.Contains(b, []byte(wire.APIMessageGet(wire.BucketStream(testBucket.Name)))) {
			reads.Add(1)
		}
	})
	natstest.Eventually(t, limit, "views are confirmed without a read", func() bool {
		before := reads.Load()
		view(t, l.store, key)
		return reads.Load() == before
	})
	l.proxy.OnClientBytes(nil)
}

func TestViewWhenJetStreamIsDisabled(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		l := newProxiedBus(t, node.URL(), 1)
		update(t, l.store, "known", store.Origin{}, add("a"))
		l.awaitPoll(t)
		l.awaitCachedViews(t, "known")
		node.DisableJetStream()
		began := time.Now()
		_, err := l.store.View(t.Context(), "known")
		wantError(t, err, wire.Unavailable, "reason", wire.JetStreamUnavailable)
		wantWithin(t, began, outageLimit, "the error")
	})
}

// An operator purges the bucket's stream, which leaves no marker.
func TestViewAfterTheStreamWasPurged(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		stream, err := jetStream(t, l.operator).Stream(within(t), wire.BucketStream(testBucket.Name))
		if err != nil {
			t.Fatal(err)
		}
		update(t, l.store, "known", store.Origin{}, add("a"))
		l.awaitCachedViews(t, "known")
		if err := stream.Purge(within(t)); err != nil {
			t.Fatal(err)
		}
		if r := view(t, l.store, "known"); r.Revision != 0 {
			t.Errorf("the bucket is empty, and revision %d is shown: %v", r.Revision, r.Doc)
		}
	})
}

// The bucket is recreated between two polls.
func TestViewOfARecreatedBucket(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		js := jetStream(t, l.operator)
		for range 3 {
			update(t, l.store, "known", store.Origin{}, add("a"))
		}
		l.awaitCachedViews(t, "known")
		kv := makeBucket(t, js, deleteBucket(t, l, js))
		for i := range 5 {
			if _, err := kv.PutString(within(t), "known", fmt.Sprintf(`{"new":%d}`, i)); err != nil {
				t.Fatal(err)
			}
			if r, err := l.store.View(within(t), "known"); err != nil {
				wantError(t, err, wire.Unavailable) // an error is correct too
			} else if r.Doc["new"] != i || r.Doc["a"] != 0 {
				t.Errorf("the new bucket holds %d, but the view returned %v at revision %d", i, r.Doc, r.Revision)
			}
		}
	})
}

// Once the feed's consumer is deleted, views stop relying on the feed, and do not wait long for it.
func TestViewWithoutItsConsumer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		other := newStore(bucketOf(t, connect(t, l.operator.ConnectedUrl(), 1), testBucket))
		stream, err := jetStream(t, l.operator).Stream(within(t), wire.BucketStream(testBucket.Name))
		if err != nil {
			t.Fatal(err)
		}
		update(t, l.store, "known", store.Origin{}, add("a"))
		l.awaitCachedViews(t, "known")
		for name := range stream.ConsumerNames(within(t)).Name() {
			if err := stream.DeleteConsumer(within(t), name); err != nil {
				t.Fatal(err)
			}
		}
		for range 5 {
			r := update(t, other, "known", store.Origin{}, add("a"))
			began := time.Now()
			wantDoc(t, view(t, l.store, "known"), r.Doc)
			wantWithin(t, began, 500*time.Millisecond, "a view")
		}
	})
}

// Each write to a key with a full history removes one revision. That is routine, and must not
// invalidate the cache of other keys.
func TestViewsStayCachedWhileAFullHistoryIsWritten(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		for range 300 {
			update(t, l.store, "written", store.Origin{}, add("a"))
		}
		update(t, l.store, "read", store.Origin{}, add("a"))
		l.awaitCachedViews(t, "read")
		var reads atomic.Int64
		l.proxy.OnClientBytes(func(b []byte) {
			if bytes.Contains(b, []byte(wire.APIMessageGet(wire.BucketStream(testBucket.Name)))) {
				reads.Add(1)
			}
		})
		// The feed learns that the history is full from a request of its own. A write that overtakes
		// the reply makes it start again, so these first rounds wait for the reply.
		for range 5 {
			update(t, l.store, "written", store.Origin{}, add("a"))
			view(t, l.store, "read")
			time.Sleep(time.Millisecond)
		}
		if n := reads.Swap(0); n > 5 {
			t.Errorf("learning that the history is full took %d reads", n)
		}
		const rounds = 50
		for range rounds {
			update(t, l.store, "written", store.Origin{}, add("a"))
			view(t, l.store, "read")
		}
		if n := reads.Load(); n > 0 {
			t.Errorf("%d views interleaved with writes of another key took %d reads", rounds, n)
		}
		l.proxy.OnClientBytes(nil)
	})
}
