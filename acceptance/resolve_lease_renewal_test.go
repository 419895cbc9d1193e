package acceptance

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/runtime/lease"
	"muster/runtime/natstest"
	"muster/wire"
)

// waitBackendAt waits until a service has one backend, at an address.
func waitBackendAt(t *testing.T, nc *nats.Conn, service, address string) {
	t.Helper()
	natstest.Eventually(t, startLimit, service+" is at "+address, func() bool {
		f, err := tryLookup(nc, nil, service, "")
		return err == nil && f.Status == wire.StatusFresh && len(f.Backends) == 1 && f.Backends[0].Address == address
	})
}

func TestLease_OfAgents(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		startResolve(t, url, "resolve")
		nc := natstest.Connect(t, url)
		var taken, refused atomic.Bool
		agent := func(hive, name string, ttl time.Duration, b lease.Backend, serves bool) *lease.Renewer {
			k := lease.Announce(nc, hive, name, lease.Options{TTL: ttl, Log: slog.New(slog.DiscardHandler), Told: func(p error) {
				taken.CompareAndSwap(false, lease.Taken(p))
				refused.CompareAndSwap(false, lease.Refused(p))
			}})
			t.Cleanup(k.Leave)
			k.Set(b, serves)
			return k
		}
		one, two := lease.Backend{Service: "web", Address: "10.0.0.1:80"}, lease.Backend{Service: "web", Address: "10.0.0.2:80"}
		first := agent("a-b", "c", time.Hour, one, true)
		waitLookup(t, nc, nil, "web", "fresh a-b-c", startLimit)
		second := agent("a", "b-c", 3*time.Second, two, true)
		natstest.Eventually(t, startLimit, "an agent with a duplicate backend name gets an error", taken.Load)
		mustRequest(t, nc, "muster.resolve.announce.a.web.b-c", `{"end":true}`).mustSucceed(t)
		first.Leave()
		waitBackendAt(t, nc, "web", one.Address)

		agent("a-b", "c", time.Hour, one, false) // the next hive process ends the leases of the first
		waitBackendAt(t, nc, "web", two.Address)
		second.Set(lease.Backend{Service: "api", Address: one.Address}, true)
		waitBackendAt(t, nc, "api", one.Address)
		if f := mustLookup(t, nc, nil, "web"); len(f.Backends) != 0 {
			t.Errorf("the agent is still a backend of its former service: %s", f.raw)
		}
		agent(strings.Repeat("h", 32), strings.Repeat("a", 32), 0, one, true)
		natstest.Eventually(t, startLimit, "a name that is too long is refused", refused.Load)
		for _, body := range []string{`{}`, `{"address":"0.0.0.0:80"}`, `{"address":"a:1","ttl":"1ms"}`} {
			mustRequest(t, nc, "muster.resolve.announce.h.none.a", body).mustFailWith(t, wire.InvalidRequest)
		}
		for _, body := range []string{`"claim":"if_free"`, `"claim":"mine","lease":"x"`, `"claim":"if_free","lease":"h.a"`} {
			mustRequest(t, nc, "muster.resolve.register.none.h-a", `{"address":"a:1",`+body+`}`).mustFailWith(t, wire.InvalidRequest)
		}
		mustRequest(t, nc, "muster.resolve.announce.h.none.a", `{"end":true}`).mustSucceed(t)
		mustRequest(t, nc, "muster.resolve.lookup.none", "").mustFailWith(t, wire.ServiceNotFound)
	})
}

func TestLease_OfAProgram(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		nc, own := natstest.Connect(t, url), natstest.Connect(t, url)
		serving, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- client.Register(serving, own, "web", "w1", "10.0.0.1:80") }()
		startResolve(t, url, "resolve")
		waitBackendAt(t, nc, "web", "10.0.0.1:80")
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		waitLookup(t, nc, nil, "web", "fresh -", promisedLimit(time.Second))

		for _, bad := range [][3]string{{"a.b", "w1", "a:1"}, {"web", "", "a:1"}, {"web", "w1", ""}} {
			if err := client.Register(testContext(t), own, bad[0], bad[1], bad[2]); !lease.Refused(err) {
				t.Errorf("%q: %v", bad, err)
			}
		}
		register(t, nc, nil, "web", "w1", "1h")
		go func() { ended <- client.Register(t.Context(), own, "web", "w1", "10.0.0.2:80") }()
		waitBackendAt(t, nc, "web", "10.0.0.2:80")
		own.Close()
		if err := <-ended; !errors.Is(err, nats.ErrConnectionClosed) {
			t.Errorf("without its connection: %v", err)
		}
	})
}
