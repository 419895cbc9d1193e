package index_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime"
	"muster/runtime/index"
	"muster/runtime/natstest"
	"muster/runtime/spec"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

const limit = 30 * time.Second

type bucket = runtime.Bucket

// countingBucket wraps a real bucket. It counts reads and can inject faults into scans.
type countingBucket struct {
	*bucket
	singleReads, scanned atomic.Int64
	// if set, rewrites a scan's first batch and ends the scan
	corruptScan func(batch []wire.Revision) (kept []wire.Revision, err error)
}

func (c *countingBucket) Last(ctx context.Context, key string) (wire.Revision, error) {
	c.singleReads.Add(1)
	return c.bucket.Last(ctx, key)
}

func (c *countingBucket) Next(ctx context.Context, after uint64) (wire.Revision, error) {
	c.singleReads.Add(1)
	return c.bucket.Next(ctx, after)
}

func (c *countingBucket) Scan(ctx context.Context, after uint64, extent index.Extent, handle func([]wire.Revision)) (injected error) {
	done := false
	err := c.bucket.Scan(ctx, after, extent, func(batch []wire.Revision) {
		if done {
			return
		}
		if done = c.corruptScan != nil; done {
			batch, injected = c.corruptScan(batch)
		}
		c.scanned.Add(int64(len(batch)))
		handle(batch)
	})
	return errors.Join(err, injected)
}

// fixture holds an index, the values that it has reported, and the values that it should report.
type fixture struct {
	*testing.T
	node          *natstest.Node
	js            jetstream.JetStream
	bucket        *countingBucket
	index         *index.Index
	indexed, want map[string]string
	writes        int
}

func newFixture(t *testing.T, node *natstest.Node, bucketSpec spec.BucketSpec) *fixture {
	r := &fixture{T: t, node: node, indexed: map[string]string{}, want: map[string]string{}}
	bus, err := runtime.Connect(runtime.Options{Dial: runtime.URL(node.URL()), Replicas: natstest.Copies(node.URL(), 1), Log: slog.New(slog.DiscardHandler)})
	r.must(err)
	t.Cleanup(func() { bus.Close(context.Background()) })
	r.connect()
	r.bucket = &countingBucket{bucket: bus.Bucket(bucketSpec)}
	r.index = index.New(r.bucket, func(rev wire.Revision) {
		if r.indexed[rev.Key] = string(rev.Value); rev.Absent() {
			delete(r.indexed, rev.Key)
		}
	})
	r.check("the start")
	return r
}

func (r *fixture) connect() {
	js, err := jetstream.New(natstest.Connect(r, r.node.URL()))
	r.must(err)
	r.js = js
}

func (r *fixture) must(err error) {
	if r.Helper(); err != nil {
		r.Fatal(err)
	}
}

func (r *fixture) subject(key string) string { return wire.KeySubject(r.bucket.Bucket(), key) }

func (r *fixture) send(key, value string, header nats.Header) {
	_, err := r.js.PublishMsgAsync(&nats.Msg{Subject: r.subject(key), Data: []byte(value), Header: header})
	r.must(err)
}

// put writes n values. key maps the number of each write to the number of its key.
func (r *fixture) put(n int, key func(i int) int) {
	for i := range n {
		r.writes++
		key := fmt.Sprint("k", key(i))
		r.want[key] = fmt.Sprint(r.writes)
		r.send(key, r.want[key], nil)
	}
	<-r.js.PublishAsyncComplete()
}

func distinctKeys(i int) int { return i }

// check requires that the first successful Sync reports every stored value.
func (r *fixture) check(after string) {
	r.Helper()
	<-r.js.PublishAsyncComplete()
	natstest.Eventually(r, limit, "a pass succeeds", func() bool { return r.index.Sync(r.Context()) == nil })
	if d := cmp.Diff(r.want, r.indexed); d != "" {
		r.Fatalf("after %s: stored (-), indexed (+):\n%s", after, d)
	}
}

func TestSync_MatchesTheBucket(t *testing.T) {
	tier.Slow(t)
	for name, c := range map[string]struct {
		bucket spec.BucketSpec
		spoil  func([]wire.Revision) ([]wire.Revision, error)
	}{
		"with a history":         {bucket: spec.Labels},
		"without a history":      {bucket: spec.Reported},
		"scans are interrupted":  {spec.Labels, func(b []wire.Revision) ([]wire.Revision, error) { return b[:len(b)/2], errors.New("cut") }},
		"a follower lags behind": {spec.Labels, func(b []wire.Revision) ([]wire.Revision, error) { return b[:len(b)/2], nil }},
	} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				r, random := newFixture(t, natstest.Start(t), c.bucket), rand.New(rand.NewPCG(1, 2))
				r.bucket.corruptScan = c.spoil
				stream, err := r.js.Stream(t.Context(), wire.BucketStream(c.bucket.Name))
				r.must(err)
				for step := range 150 {
					n := random.IntN(80)
					switch key := fmt.Sprint("k", n); random.IntN(12) {
					case 0:
						r.put(300, func(int) int { return n })
					case 1, 2:
						r.put(n, func(int) int { return random.IntN(80) })
					case 3, 4:
						r.send(key, "", nats.Header{wire.HeaderKVOperation: {wire.KVDelete}})
						delete(r.want, key)
					case 5, 6: // leaves no marker
						r.must(stream.Purge(t.Context(), jetstream.WithPurgeSubject(r.subject(key))))
						delete(r.want, key)
					case 7:
						r.send(wire.IdempotencyKey("set", nil, key), "no record", nil)
					default:
						r.put(1, func(int) int { return n })
					}
					if <-r.js.PublishAsyncComplete(); random.IntN(2) == 0 {
						r.check(fmt.Sprint("step ", step))
					}
				}
				r.must(stream.Purge(t.Context()))
				clear(r.want)
				r.check("a purge of everything")
			})
		})
	}
}

func TestSync_ReadsChangesOrKeysWhicheverAreFewer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newFixture(t, natstest.StartOne(t), spec.Labels) // a follower's lag would be counted
		for _, c := range []struct {
			what           string
			writes         int
			key            func(int) int
			scanned, asked int64
		}{
			{"many keys", 600, distinctKeys, 600, 0},
			{"nothing", 0, distinctKeys, 0, 0},
			{"a few changes", 3, distinctKeys, 0, 4},
			{"some changes", 100, distinctKeys, 100, 0},
			{"hot keys", 2000, func(i int) int { return i % 10 }, 600, 0},
		} {
			r.put(c.writes, c.key)
			r.check(c.what)
			if scanned, asked := r.bucket.scanned.Swap(0), r.bucket.singleReads.Swap(0); scanned != c.scanned || asked != c.asked {
				t.Errorf("%s: %d revisions scanned and %d read singly, want %d and %d", c.what, scanned, asked, c.scanned, c.asked)
			}
		}
		if e, err := r.bucket.Extent(t.Context(), true); err != nil || e.Keys != 600 {
			t.Errorf("the server counts %d keys: %v", e.Keys, err)
		}
	})
}

// After the loss, the same revision numbers belong to different writes.
func TestSync_AfterTheServerLostRecentWrites(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newFixture(t, natstest.StartOne(t), spec.Labels) // a cluster would not lose the writes
		r.put(50, distinctKeys)
		kept, back := maps.Clone(r.want), r.node.Keep()
		r.put(20, func(i int) int { return 40 + i })
		r.check("the writes that will be lost")
		back(func() {})
		r.want = kept
		r.connect()
		r.put(25, func(i int) int { return i })
		r.check("other writes")
	})
}

func TestRun_CatchesUpWithoutSync(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newFixture(t, natstest.Start(t), spec.Reported)
		go r.index.Run(t.Context())
		r.put(3, distinctKeys)
		written := time.Now()
		natstest.Eventually(t, limit, "the index is current", func() bool {
			asOf, _ := r.index.AsOf()
			return asOf.After(written)
		})
		if !maps.Equal(r.indexed, r.want) {
			t.Errorf("indexed: %v", r.indexed)
		}
	})
}

func TestSync_ResumesAnInterruptedScan(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		const keys = 600
		r := newFixture(t, natstest.Start(t), spec.Reported)
		r.put(keys, distinctKeys)
		r.check("the first writes")
		r.put(keys, distinctKeys)
		r.bucket.corruptScan = func([]wire.Revision) ([]wire.Revision, error) {
			r.bucket.corruptScan = nil
			return nil, errors.New("cut")
		}
		r.bucket.scanned.Store(0)
		r.check("an interrupted scan")
		if r.bucket.scanned.Load() == 0 {
			t.Error("all revisions were read one by one")
		}
	})
}
