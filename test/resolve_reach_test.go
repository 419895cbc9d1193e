package test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"muster/functions/resolve/dns/dnstest"
	"muster/runtime/natstest"
	"muster/wire"
)

// 3,000 registrations over 40 services resolve right on both replicas, and so they do after a round of heartbeats and the
// end of a third of them.
func TestThreeThousandRegistrations(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvers(t)
		const all, services, batch = 3000, 40, 250
		address := func(i int) string { return fmt.Sprintf("[fd00::%x]:80", i+1) }
		key := func(i int) string { return fmt.Sprintf("s%d.b%d", i%services, i) }
		leases := make([]string, all)
		each := func(op string, n int, body func(i int) string) {
			for from := 0; from < n; from += batch {
				for i, got := range together(t, r.nc, min(batch, n-from), func(i int) request {
					at := []*replica{r.a, r.b}[i%2]
					return request{at.subject(op + "." + key(from+i)), body(from + i), nil}
				}) {
					var l wire.Lease
					if got.into(t, &l); l.Lease != "" {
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
					natstest.Eventually(t, time.Second+late, fmt.Sprintf("s%d is right at %s after %s", service, at.name, after), func() bool {
						f, err := look(r.nc, at, fmt.Sprintf("s%d", service), "")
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
		began := time.Now()
		each("register", all, func(i int) string { return fmt.Sprintf(`{"address":%q,"ttl":"10m"}`, address(i)) })
		t.Logf("registered in %v", time.Since(began).Round(time.Millisecond))
		right("they registered", 0)
		each("heartbeat", all, func(i int) string { return withLease(leases[i]) })
		right("heartbeats", 0)
		each("deregister", all/3, func(i int) string { return withLease(leases[i]) })
		right("a third has ended", all/3)
	})
}

// 1,000 services defined by DNS are resolved soon, and cost no more queries than they must.
func TestThousandServicesByDNS(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvers(t)
		s := dnstest.Start(t)
		const services, batch = 1000, 100
		for i := range services {
			s.Zone(zone(fmt.Sprintf("s%d", i), 60, 1)...)
		}
		began := time.Now()
		for from := 0; from < services; from += batch {
			for _, a := range together(t, r.nc, batch, func(i int) request {
				return request{r.a.subject(fmt.Sprintf("define.s%d", from+i)), fmt.Sprintf(`{"dns":{"name":"_s%d._tcp.rack.internal","servers":[%q]}}`, from+i, s.Addr()), nil}
			}) {
				a.ok(t)
			}
		}
		for i := range services {
			becomes(t, r.nc, r.b, fmt.Sprintf("s%d", i), "fresh mgs0", startLimit)
		}
		t.Logf("all were resolved %v after the first was defined", time.Since(began).Round(time.Millisecond))
		queries := 0
		for i := range services {
			queries += s.Count(fmt.Sprintf("_s%d._tcp.rack.internal.", i), "SRV")
		}
		if took := time.Since(began); took < 55*time.Second && queries > services+services/100 { // one that got lost is repeated
			t.Errorf("%d SRV queries for %d services in %v of a TTL of 60 s", queries, services, took)
		}
		if n, name, qtype := s.Busiest(); n > 1 {
			t.Errorf("%d queries within a second for %s %s", n, name, qtype)
		}
	})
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
		var took []time.Duration
		for i := range 60 {
			service := fmt.Sprintf("s%d", i%7)
			var l wire.Lease
			ask(t, nc, replicas[i%3].subject(fmt.Sprintf("register.%s.b", service)), fmt.Sprintf(`{"address":"[fd00::%x]:80","ttl":"10m"}`, i+1)).into(t, &l)
			began := time.Now()
			for _, at := range replicas {
				for {
					f := mustLook(t, nc, at, service)
					if len(f.Backends) == 1 && f.Backends[0].Address == fmt.Sprintf("[fd00::%x]:80", i+1) {
						break
					}
					if time.Since(began) > startLimit {
						t.Fatalf("%s does not see registration %d: %s", at.name, i, f.raw)
					}
				}
			}
			took = append(took, time.Since(began))
		}
		slices.Sort(took)
		t.Logf("seen by three replicas after %v in the middle, %v at most", took[len(took)/2], took[len(took)-1])
		if worst := took[len(took)*9/10]; worst > 200*time.Millisecond && len(buildFlags) == 0 {
			t.Errorf("one in ten was seen only after %v", worst)
		}
	})
}

// While all DNS servers are silent lookups are answered as fast as ever: p99 under 50 ms with 64 callers.
func TestLookupsDoNotWaitForDNS(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		nc := natstest.Connect(t, n.URL())
		s := dnstest.Start(t)
		const services = 20
		for i := range services {
			s.Zone(zone(fmt.Sprintf("s%d", i), 1, 2)...)
		}
		serveProcess(t, n.URL(), "resolve")
		for i := range services {
			defineDNS(t, nc, plainSubject, fmt.Sprintf("s%d", i), s)
		}
		for i := range services {
			becomes(t, nc, nil, fmt.Sprintf("s%d", i), "fresh mgs0 mgs1", startLimit)
		}
		s.All(dnstest.Silent())
		for i := range services {
			becomes(t, nc, nil, fmt.Sprintf("s%d", i), "stale mgs0 mgs1", startLimit)
		}
		const callers, requests = 64, 150
		natstest.OnTime(t, func() error { // two short halts, which meet all callers, are more than one in a hundred
			took := make([][]time.Duration, callers)
			var wg sync.WaitGroup
			began := time.Now()
			for c := range callers {
				wg.Go(func() {
					for i := range requests {
						asked := startWatch()
						f, err := look(nc, nil, fmt.Sprintf("s%d", (c+i)%services), "")
						if err != nil || f.String() != "stale mgs0 mgs1" {
							t.Errorf("caller %d: %v: %s", c, err, f.raw)
							return
						}
						took[c] = append(took[c], asked.took())
					}
				})
			}
			wg.Wait()
			all := slices.Concat(took...)
			if len(all) != callers*requests {
				t.Fatal("not all were answered")
			}
			slices.Sort(all)
			p99 := all[len(all)*99/100]
			t.Logf("%d lookups in %v, p50 %v, p99 %v", len(all), time.Since(began).Round(time.Millisecond), all[len(all)/2], p99)
			if p99 > 50*time.Millisecond && len(buildFlags) == 0 {
				return fmt.Errorf("p99 %v", p99)
			}
			return nil
		})
	})
}
