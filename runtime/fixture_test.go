package runtime_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/network"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// limit is a generous timeout for operations that take milliseconds on an idle machine.
const limit = 30 * time.Second

// testBucket is configured like the buckets that hold Muster's records.
var testBucket = runtime.BucketSpec{
	Name: "muster_test", Record: true, EventType: "muster.test.changed.v1", Description: "the store's tests",
}

// bucketFixture is a bucket on which the store's conformance suite runs. replicas are two
// processes' handles on the bucket. put and remove modify it directly, as an operator would.
type bucketFixture struct {
	replicas [2]store.Log
	put      func(t *testing.T, key, value string)
	remove   func(t *testing.T, key string, purge bool)
	instant  bool // writes complete instantly, so they are never batched
}

func inMemory(t *testing.T) *bucketFixture {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // lets the stores' goroutines end before the bubble does
	m := store.NewMemory(testBucket.Name)
	return &bucketFixture{
		replicas: [2]store.Log{m, m},
		put:      func(_ *testing.T, key, value string) { m.Put(key, []byte(value)) },
		remove:   func(_ *testing.T, key string, purge bool) { m.Delete(key, purge) },
		instant:  true,
	}
}

func onServer(t *testing.T) *bucketFixture {
	node := natstest.Start(t)
	return onNodes(t, 1, node.URL(), node.URL())
}

func onNodes(t *testing.T, copies int, urlA, urlB string) *bucketFixture {
	a := bucketOf(t, connect(t, urlA, copies), testBucket)
	b := bucketOf(t, connect(t, urlB, copies), testBucket)
	kv := keyValue(t, natstest.Connect(t, urlB), testBucket.Name)
	return &bucketFixture{
		replicas: [2]store.Log{a, b},
		put: func(t *testing.T, key, value string) {
			t.Helper()
			if _, err := kv.PutString(within(t), key, value); err != nil {
				t.Fatalf("put %s by hand: %v", key, err)
			}
		},
		remove: func(t *testing.T, key string, purge bool) {
			t.Helper()
			remove := kv.Delete
			if purge {
				remove = kv.Purge
			}
			if err := remove(within(t), key); err != nil {
				t.Fatalf("remove %s by hand: %v", key, err)
			}
		},
	}
}

// connect returns a bus that stays connected to the one server at url.
func connect(t testing.TB, url string, copies int) *runtime.Bus {
	t.Helper()
	bus, err := runtime.Connect(runtime.Options{
		Name: t.Name(), Replicas: natstest.Copies(url, copies), Log: slog.New(slog.DiscardHandler),
		Dial: func(o ...nats.Option) (*nats.Conn, error) {
			return network.ConnectNATS(url, append(o, nats.IgnoreDiscoveredServers())...)
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		if err := bus.Close(ctx); err != nil {
			t.Errorf("close the bus: %v", err)
		}
	})
	return bus
}

// bucketOf returns a bucket once it is usable.
func bucketOf(t testing.TB, bus *runtime.Bus, spec runtime.BucketSpec) *runtime.Bucket {
	t.Helper()
	bucket := bus.Bucket(spec)
	awaitUsable(t, bucket)
	return bucket
}

func awaitUsable(t testing.TB, log store.Log) {
	t.Helper()
	natstest.Eventually(t, 2*limit, "bucket "+log.Bucket()+" is usable", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := log.Last(ctx, "nothing")
		return err == nil
	})
}

func jetStream(t testing.TB, nc *nats.Conn) jetstream.JetStream {
	t.Helper()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(limit))
	if err != nil {
		t.Fatal(err)
	}
	return js
}

// keyValue opens the bucket with the standard KV client, as `nats kv` does.
func keyValue(t testing.TB, nc *nats.Conn, bucket string) jetstream.KeyValue {
	t.Helper()
	kv, err := jetStream(t, nc).KeyValue(within(t), bucket)
	if err != nil {
		t.Fatalf("bind bucket %s: %v", bucket, err)
	}
	return kv
}

// within returns a context with a timeout for one step of a test.
func within(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

// newStore returns a store on log. Each store acts as a separate replica.
func newStore(log store.Log) *store.Store[tally] {
	return store.New(log, codec, store.Config{EventType: testBucket.EventType})
}

// request returns the origin of a change that has a request id.
func request(key, id, body string) store.Origin {
	return store.Origin{RequestID: id, MemoKey: wire.IdempotencyKey("set", []string{key}, id), Digest: body}
}

// history reads every stored revision of a key, including delete markers.
func history(t testing.TB, log store.Log, key string) []store.Revision {
	t.Helper()
	var revs []store.Revision
	for at := uint64(0); ; at = revs[len(revs)-1].Revision {
		var r store.Revision
		natstest.Eventually(t, limit, "the history of "+key+" can be read", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second) // a reply may be lost just after a restart
			defer cancel()
			var err error
			r, err = log.After(ctx, key, at)
			return err == nil
		})
		if r.Revision == 0 {
			return revs
		}
		revs = append(revs, r)
	}
}

func header(r store.Revision, name string) string { return strings.Join(r.Header[name], ", ") }
