package acceptance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/functions/resolve"
	"muster/internal/network"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// This file is the harness for tests of the resolve function.

// startResolve serves resolve under the given name, so that a test can address this replica, and
// waits until it is ready.
func startResolve(t testing.TB, url, name string) *replica {
	t.Helper()
	return connectResolve(t, url, name).waitReady()
}

// connectResolve is startResolve without the wait.
func connectResolve(t testing.TB, url, name string) *replica {
	t.Helper()
	return connectFunction(t, url, name, func(bus *runtime.Bus, log *slog.Logger) runtime.Function {
		return resolve.New(resolve.Deps{Bus: bus, NewID: uuid.NewString, Log: log})
	})
}

// resolvePair is a NATS server, two replicas of resolve and a client connection.
type resolvePair struct {
	t    *testing.T
	node *natstest.Node
	nc   *nats.Conn
	a, b *replica

	starting atomic.Bool // set while a test is restarting the server in the background
}

func newResolvePair(t *testing.T) *resolvePair {
	t.Helper()
	n := natstest.Start(t)
	return &resolvePair{
		t: t, node: n, nc: natstest.Connect(t, n.URL()),
		a: startResolve(t, n.URL(), "resolveA"), b: startResolve(t, n.URL(), "resolveB"),
	}
}

// lookupResult is the reply to a lookup: either an answer or an error code.
type lookupResult struct {
	wire.Answer
	code wire.Code // "" on success
	raw  string    // reply body
}

// names returns the names of the backends, separated by spaces, or "-" if there are none.
func (f lookupResult) names() string {
	var names []string
	for _, b := range f.Backends {
		names = append(names, b.Name)
	}
	if len(names) == 0 {
		return "-"
	}
	return strings.Join(names, " ")
}

// String returns the error code, or the status and the backends, such as "fresh a b".
func (f lookupResult) String() string {
	if f.code != "" {
		return string(f.code)
	}
	return f.Status + " " + f.names()
}

// matches reports whether String returns want. In real time it also accepts "stale" for "fresh",
// because a busy machine can make a replica fall behind.
func (f lookupResult) matches(want string) bool {
	return f.String() == want || !network.Replaced() && f.Status == wire.StatusStale && "fresh "+f.names() == want
}

// tryLookup looks up a service on target. If target is nil, it uses the regular subject, which any
// replica may serve, and retries on timeouts.
func tryLookup(nc *nats.Conn, target *replica, service, body string) (lookupResult, error) {
	name := "resolve"
	if target != nil {
		name = target.name
	}
	a, err := tryRequest(nc, time.Second, "muster."+name+".lookup."+service, body)
	// The request may have gone to a frozen replica.
	for i := 0; i < 9 && target == nil && errors.Is(err, context.DeadlineExceeded); i++ {
		a, err = tryRequest(nc, time.Second, "muster."+name+".lookup."+service, body)
	}
	if err != nil {
		return lookupResult{}, err
	}
	f := lookupResult{raw: string(a.raw)}
	if a.failure != nil {
		f.code = a.failure.Code
		return f, nil
	}
	return f, json.Unmarshal(a.raw, &f.Answer)
}

// mustLookup is like tryLookup, but fails the test if there is no reply. In real time it retries on
// timeouts.
func mustLookup(t testing.TB, nc *nats.Conn, target *replica, service string) lookupResult {
	t.Helper()
	f, err := tryLookup(nc, target, service, "")
	for end := time.Now().Add(promisedLimit(0)); errors.Is(err, context.DeadlineExceeded) && time.Now().Before(end); {
		f, err = tryLookup(nc, target, service, "")
	}
	if err != nil {
		t.Fatalf("look up %s: %v", service, err)
	}
	return f
}

// waitLookup waits until a lookup returns want, in the format of lookupResult.String.
func waitLookup(t testing.TB, nc *nats.Conn, target *replica, service, want string, limit time.Duration) lookupResult {
	t.Helper()
	var f lookupResult
	defer func() {
		if t.Failed() {
			t.Logf("the last answer was %s", f.raw)
		}
	}()
	natstest.Eventually(t, limit, service+" is "+want, func() bool {
		var err error
		f, err = tryLookup(nc, target, service, "")
		return err == nil && f.String() == want
	})
	return f
}

// register registers a backend through target, or through any replica if target is nil, and returns
// its lease.
func register(t testing.TB, nc *nats.Conn, target *replica, service, backend, ttl string, headers ...string) wire.Lease {
	t.Helper()
	name := "resolve"
	if target != nil {
		name = target.name
	}
	var l wire.Lease
	mustRequest(t, nc, fmt.Sprintf("muster.%s.register.%s.%s", name, service, backend), fmt.Sprintf(`{"address":"[fd00::1]:80","ttl":%q}`, ttl), headers...).mustDecode(t, &l)
	return l
}

// leaseBody returns the body of a heartbeat or deregister request.
func leaseBody(lease string) string { return fmt.Sprintf(`{"lease":%q}`, lease) }

// lookupEvery is the usual interval of watchLookups.
const lookupEvery = 100 * time.Millisecond

// lookupWatcher looks up a service repeatedly until stop is called, and records every result.
type lookupWatcher struct {
	mu           sync.Mutex
	observations []lookupObservation
	stop         func()
}

// lookupObservation is the result of one lookup, with the times of its request and reply.
type lookupObservation struct {
	sent, received time.Time
	lookupResult
}

// watchLookups starts a lookupWatcher that polls target at the given interval. If check is not nil,
// it validates each result, and an error from it fails the test.
func watchLookups(t *testing.T, nc *nats.Conn, target *replica, service string, every time.Duration, check func(lookupResult) error) *lookupWatcher {
	w := &lookupWatcher{}
	end := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(every)
		defer tick.Stop()
		for reported := false; ; { // report only the first error
			sent := time.Now()
			f, err := tryLookup(nc, target, service, "")
			if err == nil && check != nil {
				err = check(f)
			}
			if errors.Is(err, nats.ErrNoResponders) || errors.Is(err, context.DeadlineExceeded) {
				err = nil // tolerate an unavailable replica or server
			}
			if err != nil && !reported {
				reported = true
				t.Errorf("lookup of %s: %v: %s", service, err, f.raw)
			}
			w.mu.Lock()
			w.observations = append(w.observations, lookupObservation{sent, time.Now(), f})
			w.mu.Unlock()
			select {
			case <-end:
				return
			case <-tick.C:
			}
		}
	})
	w.stop = sync.OnceFunc(func() {
		close(end)
		wg.Wait()
	})
	t.Cleanup(w.stop)
	return w
}

func (w *lookupWatcher) all() []lookupObservation {
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]lookupObservation(nil), w.observations...)
}

// checkNotEmpty is a check for watchLookups. It rejects a fresh result without backends.
func checkNotEmpty(f lookupResult) error {
	if f.code == "" && f.Status == wire.StatusFresh && len(f.Backends) == 0 {
		return errors.New("the result is fresh but has no backends")
	}
	return nil
}

// openKV opens a KV bucket for direct access, bypassing Muster.
func openKV(t testing.TB, nc *nats.Conn, name string) jetstream.KeyValue {
	t.Helper()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(30*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	kv, err := js.KeyValue(testContext(t), name)
	if err != nil {
		t.Fatalf("bind bucket %s: %v", name, err)
	}
	return kv
}
