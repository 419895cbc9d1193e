package runtime_test

import (
	"bytes"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// proxiedBus is a bus that reaches its server through a fault-injecting proxy. operator is a direct
// connection that bypasses the proxy.
type proxiedBus struct {
	proxy    *natstest.Proxy
	bus      *runtime.Bus
	log      *runtime.Bucket
	store    *store.Store[tally]
	operator *nats.Conn
}

func newProxiedBus(t *testing.T, url string, copies int) *proxiedBus {
	t.Helper()
	l := &proxiedBus{proxy: natstest.StartProxy(t, url), operator: natstest.Connect(t, url)}
	l.bus = connect(t, l.proxy.URL(), copies)
	l.log = bucketOf(t, l.bus, testBucket)
	l.store = newStore(l.log)
	t.Cleanup(func() { // a client with unanswered pings would be slow to drain
		l.proxy.Cut()
		natstest.Eventually(t, limit, "the connection is gone", func() bool { return !l.bus.Conn().IsConnected() })
	})
	return l
}

// awaitPoll returns just after the bucket has polled its stream. The next poll is then some time
// away, so a fault that the test injects is first detected by a request.
func (l *proxiedBus) awaitPoll(t *testing.T) {
	t.Helper()
	polled := make(chan struct{}, 1)
	l.proxy.OnClientBytes(func(b []byte) {
		if bytes.Contains(b, []byte(wire.APIStreamInfo(wire.BucketStream(testBucket.Name)))) {
			select {
			case polled <- struct{}{}:
			default:
			}
		}
	})
	select {
	case <-polled:
	case <-time.After(limit):
		t.Fatal("the bucket did not poll its stream")
	}
	l.proxy.OnClientBytes(nil)
	view(t, l.store, "nothing") // this reply arrives after the poll's reply
}

// wantUnavailable checks that a view, updates of a cached key and an update of a new key all fail
// with the given reason, within the given time.
func (l *proxiedBus) wantUnavailable(t *testing.T, reason string, within time.Duration) {
	t.Helper()
	began := time.Now()
	known := begin(t.Context(), l.store, "known", store.Origin{}, add("a"))
	withID := begin(t.Context(), l.store, "known", request("known", "id-away", "body"), add("a"))
	fresh := begin(t.Context(), l.store, "fresh", store.Origin{}, add("a"))
	_, err := l.store.View(t.Context(), "known")
	wantError(t, err, wire.Unavailable, "reason", reason)
	for _, d := range []<-chan storeResult{known, withID, fresh} {
		wantError(t, outcome(t, d).err, wire.Unavailable, "reason", reason)
	}
	wantWithin(t, began, within, "reporting "+reason)
}

// awaitRecovery retries an update of key until it succeeds.
func (l *proxiedBus) awaitRecovery(t *testing.T, key string) store.Result[tally] {
	t.Helper()
	var r store.Result[tally]
	natstest.Eventually(t, limit, "updates work again", func() (ok bool) {
		var err error
		r, err = l.store.Update(t.Context(), key, store.Origin{}, set("back", 1))
		return err == nil
	})
	return r
}
