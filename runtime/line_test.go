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

// line is a bus that reaches its server through a proxy, and an operator's direct connection.
type line struct {
	proxy    *natstest.Proxy
	bus      *runtime.Bus
	log      *runtime.Bucket
	store    *store.Store[tally]
	operator *nats.Conn
}

func newLine(t *testing.T, url string, copies int) *line {
	t.Helper()
	l := &line{proxy: natstest.StartProxy(t, url), operator: natstest.Connect(t, url)}
	l.bus = connect(t, l.proxy.URL(), copies)
	l.log = bucketOf(t, l.bus, testBucket)
	l.store = newStore(l.log)
	t.Cleanup(func() { // a client that missed an answer to its pings would take long to drain
		l.proxy.Cut()
		natstest.Eventually(t, limit, "the connection is gone", func() bool { return !l.bus.Conn().IsConnected() })
	})
	return l
}

// afterLook returns when the bucket has just looked at its stream, so that it will not do so again for a while: what a
// test breaks then is met by a request first.
func (l *line) afterLook(t *testing.T) {
	t.Helper()
	looked := make(chan struct{}, 1)
	l.proxy.OnClientBytes(func(b []byte) {
		if bytes.Contains(b, []byte(wire.APIStreamInfo(wire.BucketStream(testBucket.Name)))) {
			select {
			case looked <- struct{}{}:
			default:
			}
		}
	})
	select {
	case <-looked:
	case <-time.After(limit):
		t.Fatal("the bucket is not looked at")
	}
	l.proxy.OnClientBytes(nil)
	view(t, l.store, "nothing") // its answer comes behind that of the look
}

// away checks that a view, updates of a known key and an update of a new key are all refused for
// the given reason, within the given time.
func (l *line) away(t *testing.T, reason string, within time.Duration) {
	t.Helper()
	began := time.Now()
	known := begin(t.Context(), l.store, "known", store.Origin{}, add("a"))
	withID := begin(t.Context(), l.store, "known", request("known", "id-away", "body"), add("a"))
	fresh := begin(t.Context(), l.store, "fresh", store.Origin{}, add("a"))
	_, err := l.store.View(t.Context(), "known")
	wantError(t, err, wire.Unavailable, "reason", reason)
	for _, d := range []<-chan answer{known, withID, fresh} {
		wantError(t, outcome(t, d).err, wire.Unavailable, "reason", reason)
	}
	wantWithin(t, began, within, "reporting "+reason)
}

// works checks that the bucket can be used again, by somebody who keeps asking.
func (l *line) works(t *testing.T, key string) store.Result[tally] {
	t.Helper()
	var r store.Result[tally]
	natstest.Eventually(t, limit, "updates work again", func() (ok bool) {
		var err error
		r, err = l.store.Update(t.Context(), key, store.Origin{}, set("back", 1))
		return err == nil
	})
	return r
}
