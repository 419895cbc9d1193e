package resolve_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/prometheus/client_golang/prometheus"

	"muster/functions/resolve"
	"muster/internal/network"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

const limit = 30 * time.Second

// serve starts a replica of the function. The returned func stops the replica early.
func serve(t *testing.T, url string) (*runtime.Bus, func()) {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	bus, err := runtime.Connect(runtime.Options{Name: "resolve", Dial: runtime.URL(url), Replicas: natstest.Copies(url, 1), Log: log})
	if err != nil {
		t.Fatal(err)
	}
	fn := resolve.New(resolve.Deps{Bus: bus, NewID: uuid.NewString, Log: log})
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	svc, err := bus.Serve(ctx, fn, prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	stopped := false
	stop := func() {
		if stopped {
			return
		}
		stopped = true
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		if err := errors.Join(bus.Stop(ctx, svc), bus.Close(ctx)); err != nil {
			t.Errorf("stop: %v", err)
		}
	}
	t.Cleanup(stop)
	natstest.Eventually(t, limit, "the replica is ready", func() bool { // on three servers buckets take a while to have leaders
		return !slices.ContainsFunc(bus.Checks(ctx, []runtime.Function{fn}), func(c runtime.Check) bool { return !c.OK })
	})
	return bus, stop
}

func ask(t *testing.T, bus *runtime.Bus, op string, body, reply any, ids ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	if err := bus.Ask(ctx, wire.Subject(wire.Resolve, op, ids...), body, reply); err != nil {
		t.Fatalf("%s %v: %v", op, ids, err)
	}
}

func addresses(w *resolve.Watcher) (all []string, err error) {
	backends, err := w.Backends()
	for _, b := range backends {
		all = append(all, b.Name+"="+b.Address)
	}
	return all, err
}

func TestWatch(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		bus, stop := serve(t, s.URL())
		caller := natstest.Connect(t, s.URL())
		w, err := resolve.Watch(t.Context(), caller, "web")
		if err != nil {
			t.Fatal(err)
		}
		eventually := func(what string, ok func([]string, error) bool) {
			t.Helper()
			natstest.Eventually(t, limit, what, func() bool { return ok(addresses(w)) })
		}
		eventually("an undefined service has no publisher", func(_ []string, err error) bool { return errors.Is(err, resolve.ErrNobody) })

		var lease wire.Lease
		ask(t, bus, "register", wire.Register{Address: "[fd00::1]:80"}, &lease, "web", "w1")
		eventually("w1 is listed", func(all []string, err error) bool {
			return err == nil && len(all) == 1 && all[0] == "w1=[fd00::1]:80"
		})
		ask(t, bus, "deregister", wire.Heartbeat{Lease: lease.Lease}, nil, "web", "w1")
		eventually("the list is current and empty", func(all []string, err error) bool { return err == nil && len(all) == 0 })
		ask(t, bus, "register", wire.Register{Address: "[fd00::2]:80"}, &lease, "web", "w2")
		eventually("w2 is listed", func(all []string, err error) bool { return err == nil && len(all) == 1 })

		stop()
		eventually("no publisher, with w2 as the last backend", func(all []string, err error) bool {
			return errors.Is(err, resolve.ErrNobody) && len(all) == 1
		})
		w.Close()
		w.Close()
		if all, err := addresses(w); !errors.Is(err, resolve.ErrClosed) || all != nil {
			t.Errorf("after Close: %v, %v", all, err)
		}
		for range w.Changes() { // ends when the channel is closed
		}
	})
}

// A Watcher reports its backends as stale as soon as its connection is lost, and as current soon
// after it reconnects.
func TestWatch_StaleWhileDisconnected(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		bus, _ := serve(t, s.URL())
		ask(t, bus, "define", wire.Source{Static: map[string]string{"a": "10.0.0.1:80"}}, nil, "web")
		p := natstest.StartProxy(t, s.URL())
		caller, err := network.ConnectNATS(p.URL(), nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond))
		if err != nil {
			t.Fatal(err)
		}
		defer caller.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		w, err := resolve.Watch(ctx, caller, "web")
		if err != nil {
			t.Fatal(err)
		}
		current := func() bool { all, err := addresses(w); return err == nil && len(all) == 1 }
		natstest.Eventually(t, limit, "a is listed", current)
		p.Cut()
		natstest.Eventually(t, limit, "stale, with the last backends", func() bool {
			all, err := addresses(w)
			_, stale := errors.AsType[*resolve.StaleError](err)
			return stale && len(all) == 1
		})
		p.Heal()
		natstest.Eventually(t, limit, "current again", current)
		cancel()
		if _, err := w.Backends(); !errors.Is(err, resolve.ErrClosed) {
			t.Errorf("after its context ended: %v", err)
		}
		w.Close()
	})
}

// A lease whose key is not a valid backend name is ignored. A key that is not valid UTF-8 must not
// crash the replicas.
func TestWatch_IgnoresALeaseWithAnInvalidKey(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		bus, _ := serve(t, s.URL())
		caller := natstest.Connect(t, s.URL())
		if err := caller.Publish(wire.KeySubject(wire.BucketBackends, "web.\xe9"), []byte(`{"address":"[fd00::2]:80","lease":"t","ttl":"1h"}`)); err != nil {
			t.Fatal(err)
		}
		if err := caller.FlushTimeout(limit); err != nil {
			t.Fatal(err)
		}
		ask(t, bus, "register", wire.Register{Address: "[fd00::1]:80"}, nil, "web", "w1")
		w, err := resolve.Watch(t.Context(), caller, "web")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(w.Close)
		natstest.Eventually(t, limit, "only w1 is listed", func() bool {
			all, err := addresses(w)
			return err == nil && len(all) == 1 && all[0] == "w1=[fd00::1]:80"
		})
	})
}

// A Watcher reports a lost connection only while it lasts, even if the service has no answer before
// and after.
func TestWatch_ReconnectsWithoutAnAnswer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		serve(t, s.URL())
		js, err := jetstream.New(natstest.Connect(t, s.URL()))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := js.Publish(t.Context(), wire.KeySubject(wire.BucketResolved, "web"), []byte(`{"status":"fresh","backends":[{"name":"a","address":"10.0.0.1:80"}]}`)); err != nil {
			t.Fatal(err)
		}
		p := natstest.StartProxy(t, s.URL())
		caller, err := network.ConnectNATS(p.URL(), nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond))
		if err != nil {
			t.Fatal(err)
		}
		defer caller.Close()
		w, err := resolve.Watch(t.Context(), caller, "web")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(w.Close)
		natstest.Eventually(t, limit, "a is listed", func() bool { all, _ := addresses(w); return len(all) == 1 })
		stream, err := js.Stream(t.Context(), wire.BucketStream(wire.BucketResolved))
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.Purge(t.Context(), jetstream.WithPurgeSubject(wire.KeySubject(wire.BucketResolved, "web"))); err != nil { // leaves no marker
			t.Fatal(err)
		}
		noPublisher := func() bool { _, err := w.Backends(); return errors.Is(err, resolve.ErrNobody) }
		natstest.Eventually(t, limit, "no publisher", noPublisher)
		p.Cut()
		natstest.Eventually(t, limit, "the connection is lost", func() bool {
			_, err := w.Backends()
			_, stale := errors.AsType[*resolve.StaleError](err)
			return stale
		})
		p.Heal()
		natstest.Eventually(t, limit, "no publisher, as before", noPublisher)
	})
}

// Deleting and recreating a bucket does not notify its watch. The Watcher must still recover as
// quickly as lookups must.
func TestWatch_RecoversFromARecreatedBucket(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		bus, _ := serve(t, s.URL())
		define := func(address string) {
			ask(t, bus, "define", wire.Source{Static: map[string]string{"a": address}}, nil, "web")
		}
		define("10.0.0.1:80")
		caller := natstest.Connect(t, s.URL())
		w, err := resolve.Watch(t.Context(), caller, "web")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(w.Close)
		shows := func(address string) func() bool {
			return func() bool { all, err := addresses(w); return err == nil && len(all) == 1 && all[0] == "a="+address }
		}
		natstest.Eventually(t, limit, "the first address is listed", shows("10.0.0.1:80"))
		js, err := jetstream.New(caller)
		if err != nil {
			t.Fatal(err)
		}
		const address = "10.0.0.2:80"
		if err := js.DeleteKeyValue(t.Context(), wire.BucketResolved); err != nil {
			t.Fatal(err)
		}
		define(address)
		defined := time.Now()
		natstest.Eventually(t, limit, address+" is listed", shows(address))
		if took := time.Since(defined); network.Replaced() && took > 5*time.Second {
			t.Errorf("it took %v, want 5s", took)
		}
	})
}

// An answer that no replica refreshes becomes stale, also for a Watcher that starts later.
func TestWatch_AbandonedAnswerBecomesStale(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		serve(t, s.URL())
		caller := natstest.Connect(t, s.URL())
		js, err := jetstream.New(caller)
		if err != nil {
			t.Fatal(err)
		}
		kv, err := js.KeyValue(t.Context(), wire.BucketResolved)
		if err != nil {
			t.Fatal(err)
		}
		_, err = kv.PutString(t.Context(), "web", `{"service":"web","status":"fresh","complete":true,"backends":[{"name":"a","address":"10.0.0.1:80"}],"source":"static"}`)
		if err != nil {
			t.Fatal(err)
		}
		stale := func(w *resolve.Watcher) bool {
			all, err := addresses(w)
			_, stale := errors.AsType[*resolve.StaleError](err)
			return stale && len(all) == 1
		}
		watch := func() *resolve.Watcher {
			w, err := resolve.Watch(t.Context(), caller, "web")
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(w.Close)
			return w
		}
		first := watch()
		natstest.Eventually(t, limit, "a is listed", func() bool { all, err := addresses(first); return err == nil && len(all) == 1 })
		natstest.Eventually(t, limit, "stale before the answer is gone", func() bool { return stale(first) })
		second := watch()
		natstest.Eventually(t, limit, "the second Watcher has an answer", func() bool { all, err := addresses(second); return err == nil || len(all) > 0 })
		if !stale(second) {
			t.Error("a new Watcher treats an old answer as current")
		}
	})
}

func TestWatch_RejectsAnInvalidName(t *testing.T) {
	if w, err := resolve.Watch(t.Context(), nil, "a.b"); err == nil {
		t.Errorf("a.b was accepted as a name: %v", w)
	}
}
