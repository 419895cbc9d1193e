package resolve_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/natstest"
	"muster/wire"
)

func TestAddress_UnusableIsRejectedWithoutAChange(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		bus, _ := serve(t, natstest.Start(t).URL())
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		refused := func(op string, body any, field string, ids ...string) {
			t.Helper()
			err := bus.Ask(ctx, wire.Subject(wire.Resolve, op, ids...), body, nil)
			if e := wire.AsError(err); err == nil || e.Code != wire.InvalidRequest || e.Details["field"] != field {
				t.Errorf("%s of %+v: %v, want a refusal of %s", op, body, err, field)
			}
		}
		for _, address := range []string{
			"0.0.0.0:8080", "[::]:8080", "[::ffff:0.0.0.0]:8080", "0.1.2.3:80", "224.0.0.1:80", "[ff02::1]:80", "[ff02::1%eth0]:80", "255.255.255.255:80", "[fe80::1]:80", "10.0.0.1:0",
		} {
			refused("register", wire.Register{Address: address}, "address", "none", "w1")
			refused("register", wire.Register{Address: address, Lease: "unknown"}, "address", "none", "w1")
			refused("define", wire.Source{Static: map[string]string{"a": "10.0.0.1:80", "b": address}}, "static.b", "none")
		}
		refused("define", wire.Source{DNS: &wire.DNSSource{Name: "a.b", Servers: []string{"10.0.0.1:53", "[fe80::1]:53"}}}, "dns.servers[1]", "none")
		refused("define", wire.Source{DNS: &wire.DNSSource{Name: "_mgs._tcp", Servers: []string{"127.0.0.1:1"}}}, "dns.name", "none")
		if err := bus.Ask(ctx, wire.Subject(wire.Resolve, "lookup", "none"), nil, nil); wire.AsError(err).Code != wire.ServiceNotFound {
			t.Errorf("a refused request left a service: %v", err)
		}
		for i, address := range []string{"127.0.0.1:80", "[::1]:80", "localhost:80", "169.254.1.1:80", "[fe80::1%eth0]:80", "[::ffff:10.0.0.1]:80", "web.internal:80"} {
			ask(t, bus, "register", wire.Register{Address: address}, nil, "web", fmt.Sprint("w", i))
		}
	})
}

// An unusable address that an older release accepted is still served and renewed, and its
// definition can be repeated.
func TestAddress_StoredUnusableAddressKeepsWorking(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		s := natstest.Start(t)
		bus, _ := serve(t, s.URL())
		js, err := jetstream.New(natstest.Connect(t, s.URL()))
		if err != nil {
			t.Fatal(err)
		}
		put := func(bucket, key, value string) {
			t.Helper()
			kv, err := js.KeyValue(t.Context(), bucket)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := kv.Put(t.Context(), key, []byte(value)); err != nil {
				t.Fatal(err)
			}
		}
		put(wire.BucketServices, "web", `{"source":{"leases":{}}}`)
		put(wire.BucketServices, "fixed", `{"source":{"static":{"a":"0.0.0.0:80"}}}`)
		put(wire.BucketBackends, "web.old", `{"address":"0.0.0.0:8080","lease":"l1","ttl":"1h0m0s","expires_at":"2100-01-01T00:00:00Z"}`)

		ask(t, bus, "heartbeat", wire.Heartbeat{Lease: "l1"}, nil, "web", "old")
		ask(t, bus, "register", wire.Register{Address: "0.0.0.0:8080", Lease: "l1", TTL: "1m"}, nil, "web", "old")
		ask(t, bus, "define", wire.Source{Static: map[string]string{"a": "0.0.0.0:80"}}, nil, "fixed")
		natstest.Eventually(t, limit, "both are served", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			var web, fixed wire.Answer
			return bus.Ask(ctx, wire.Subject(wire.Resolve, "lookup", "web"), nil, &web) == nil && len(web.Backends) == 1 &&
				bus.Ask(ctx, wire.Subject(wire.Resolve, "lookup", "fixed"), nil, &fixed) == nil && len(fixed.Backends) == 1
		})
		err = bus.Ask(t.Context(), wire.Subject(wire.Resolve, "register", "web", "old"), wire.Register{Address: "[::]:8080", Lease: "l1"}, nil)
		if wire.AsError(err).Code != wire.InvalidRequest {
			t.Errorf("changing the lease to another unusable address: %v", err)
		}
	})
}
