package acceptance

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"muster/functions/resolve/dns/dnstest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestManyRegistrations(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) { manyRegistrations(t, 600) })
}

// manyRegistrations registers backends of 40 services, renews them all and deregisters a third.
// After each step both replicas must list exactly the remaining ones.
func manyRegistrations(t *testing.T, all int) {
	r := newResolvePair(t)
	const services, batch = 40, 250
	address := func(i int) string { return fmt.Sprintf("[fd00::%x]:80", i+1) }
	key := func(i int) string { return fmt.Sprintf("s%d.b%d", i%services, i) }
	leases := make([]string, all)
	each := func(op string, n int, body func(i int) string) {
		for from := 0; from < n; from += batch {
			for i, got := range requestConcurrently(t, r.nc, min(batch, n-from), func(i int) request {
				at := []*replica{r.a, r.b}[i%2]
				return request{at.subject(op + "." + key(from+i)), body(from + i), nil}
			}) {
				var l wire.Lease
				if got.mustDecode(t, &l); l.Lease != "" {
					leases[from+i] = l.Lease
				}
			}
		}
	}
	right := func(after string, from int) {
		t.Helper()
		for service := range services {
			var want []string
			for i := from; i < all; i++ {
				if i%services == service {
					want = append(want, fmt.Sprintf("b%d %s", i, address(i)))
				}
			}
			slices.Sort(want)
			for _, at := range []*replica{r.a, r.b} {
				var got []string
				natstest.Eventually(t, promisedLimit(time.Second), fmt.Sprintf("s%d is correct at %s after %s", service, at.name, after), func() bool {
					f, err := tryLookup(r.nc, at, fmt.Sprintf("s%d", service), "")
					got = nil
					for _, b := range f.Backends {
						got = append(got, b.Name+" "+b.Address)
					}
					slices.Sort(got)
					return err == nil && f.Status == wire.StatusFresh && f.Complete && slices.Equal(got, want)
				})
			}
		}
	}
	each("register", all, func(i int) string { return fmt.Sprintf(`{"address":%q,"ttl":"10m"}`, address(i)) })
	right("they registered", 0)
	each("heartbeat", all, func(i int) string { return leaseBody(leases[i]) })
	right("heartbeats", 0)
	each("deregister", all/3, func(i int) string { return leaseBody(leases[i]) })
	right("a third has ended", all/3)
}

func TestManyServicesByDNS(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) { manyServicesByDNS(t, 200) })
}

// manyServicesByDNS checks that all services are resolved, with one query each.
func manyServicesByDNS(t *testing.T, services int) {
	r := newResolvePair(t)
	s := dnstest.Start(t)
	const batch = 100
	for i := range services {
		s.Zone(zone(fmt.Sprintf("s%d", i), 60, 1)...)
	}
	began := time.Now()
	for from := 0; from < services; from += batch {
		for _, a := range requestConcurrently(t, r.nc, batch, func(i int) request {
			return request{r.a.subject(fmt.Sprintf("define.s%d", from+i)), fmt.Sprintf(`{"dns":{"name":"_s%d._tcp.rack.internal","servers":[%q]}}`, from+i, s.Addr()), nil}
		}) {
			a.mustSucceed(t)
		}
	}
	for i := range services {
		waitLookup(t, r.nc, r.b, fmt.Sprintf("s%d", i), "fresh mgs0", startLimit)
	}
	queries := 0
	for i := range services {
		queries += s.Count(fmt.Sprintf("_s%d._tcp.rack.internal.", i), "SRV")
	}
	if took := time.Since(began); took < 55*time.Second && queries > services+services/100 { // a lost query is repeated
		t.Errorf("%d SRV queries for %d services in %v of a TTL of 60 s", queries, services, took)
	}
	if n, name, qtype := s.Busiest(); n > 1 {
		t.Errorf("%d queries within a second for %s %s", n, name, qtype)
	}
}

// A registration is visible on every replica within 200 ms of its answer.
func TestRegistrationsAreSeenSoon(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		nc := natstest.Connect(t, n.URL())
		var replicas []*replica
		for _, name := range []string{"resolveA", "resolveB", "resolveC"} {
			replicas = append(replicas, startResolve(t, n.URL(), name))
		}
		for i := range 21 {
			service := fmt.Sprintf("s%d", i%7)
			var l wire.Lease
			mustRequest(t, nc, replicas[i%3].subject(fmt.Sprintf("register.%s.b", service)), fmt.Sprintf(`{"address":"[fd00::%x]:80","ttl":"10m"}`, i+1)).mustDecode(t, &l)
			natstest.Eventually(t, promisedLimit(200*time.Millisecond), fmt.Sprint("all replicas list registration ", i), func() bool {
				return !slices.ContainsFunc(replicas, func(at *replica) bool {
					f := mustLookup(t, nc, at, service)
					return len(f.Backends) != 1 || f.Backends[0].Address != fmt.Sprintf("[fd00::%x]:80", i+1)
				})
			})
		}
	})
}

// While all DNS servers are silent, lookups are answered without delay.
func TestLookupsDoNotWaitForDNS(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		nc := natstest.Connect(t, n.URL())
		s := dnstest.Start(t)
		const services = 5
		for i := range services {
			s.Zone(zone(fmt.Sprintf("s%d", i), 1, 2)...)
		}
		serveProcess(t, n.URL(), "resolve")
		for i := range services {
			defineDNS(t, nc, plainSubject, fmt.Sprintf("s%d", i), s)
		}
		for i := range services {
			waitLookup(t, nc, nil, fmt.Sprintf("s%d", i), "fresh mgs0 mgs1", startLimit)
		}
		s.All(dnstest.Silent())
		for i := range services {
			waitLookup(t, nc, nil, fmt.Sprintf("s%d", i), "stale mgs0 mgs1", startLimit)
		}
		for i := range 100 { // spans several query timeouts
			began := time.Now()
			f := mustLookup(t, nc, nil, fmt.Sprintf("s%d", i%services))
			if took := time.Since(began); f.String() != "stale mgs0 mgs1" || took > promisedLimit(0) {
				t.Fatalf("after %v: %s", took, f.raw)
			}
			<-time.After(50 * time.Millisecond)
		}
	})
}
