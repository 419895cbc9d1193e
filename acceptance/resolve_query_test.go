package acceptance

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/functions/resolve/dns/dnstest"
	"muster/internal/network"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// zone returns the records of a service with backends mgs0…, all with one TTL.
func zone(name string, ttl uint32, backends int) []string {
	var records []string
	for i := range backends {
		host := fmt.Sprintf("mgs%d.%s.rack.internal.", i, name)
		records = append(records, fmt.Sprintf("_%s._tcp.rack.internal. %d IN SRV 0 0 12225 %s", name, ttl, host),
			fmt.Sprintf("%s %d IN AAAA fd00:1122::%d", host, ttl, i+1))
	}
	return records
}

// defineDNS defines a service whose backends come from the given DNS server.
func defineDNS(t *testing.T, nc *nats.Conn, op func(string) string, service string, server *dnstest.Server) {
	t.Helper()
	mustRequest(t, nc, op("define."+service), fmt.Sprintf(`{"dns":{"name":"_%s._tcp.rack.internal","servers":[%q]}}`, service, server.Addr())).mustSucceed(t)
}

func plainSubject(op string) string { return "muster.resolve." + op }

// DNS returns three targets, and then fails in each possible way. Lookups keep returning the three
// as stale, with a growing age and the reason.
func TestFailingDNSIsNotAnEmptyService(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		type fault struct {
			reply  dnstest.Reply
			reason string
		}
		faults := map[string]fault{
			"servfail": {dnstest.ServFail(), "SERVFAIL"}, "refused": {dnstest.Refused(), "REFUSED"}, "silent": {dnstest.Silent(), "no answer"},
			"garbage": {dnstest.Garbage(), "unreadable"}, "cut": {dnstest.Truncated(), "truncated"},
			"referral": {dnstest.Referral("rack.internal. 60 IN NS ns.rack.internal."), "referral"},
		}
		servers := map[string]*dnstest.Server{}
		for service := range faults {
			servers[service] = dnstest.Start(t)
			servers[service].Zone(zone(service, 1, 3)...)
			defineDNS(t, r.nc, r.a.subject, service, servers[service])
		}
		targets := map[string]string{}
		for service := range faults {
			natstest.Eventually(t, startLimit, service+" is resolved", func() bool {
				f, err := tryLookup(r.nc, r.b, service, "")
				targets[service] = f.names()
				return err == nil && f.Status == wire.StatusFresh && f.Complete && len(f.Backends) == 3
			})
			waitLookup(t, r.nc, r.a, service, "fresh "+targets[service], startLimit)
		}
		began := time.Now()
		watches := map[string]*lookupWatcher{}
		for service, f := range faults {
			servers[service].All(f.reply)
			for _, at := range []*replica{r.a, r.b} {
				watches[service+" "+at.name] = watchLookups(t, r.nc, at, service, 250*time.Millisecond, func(f lookupResult) error {
					if f.code != "" || f.names() != targets[service] {
						return errors.New("the backends have changed")
					}
					return nil
				})
			}
		}
		for service, fault := range faults {
			for _, at := range []*replica{r.a, r.b} {
				natstest.Eventually(t, startLimit, service+" is stale for its reason at "+at.name, func() bool {
					f, err := tryLookup(r.nc, at, service, "")
					return err == nil && f.Status == wire.StatusStale && strings.Contains(f.Reason, fault.reason)
				})
			}
		}
		<-time.After(time.Until(began.Add(6 * time.Second)))
		for what, w := range watches {
			w.stop()
			if !network.Replaced() { // the rest is timing
				continue
			}
			var last lookupObservation
			for _, s := range w.all() {
				if s.Status == "" {
					continue
				}
				into := s.sent.Sub(began)
				if into > 3*time.Second && s.Status == wire.StatusFresh { // its TTL and 2 s
					t.Errorf("%s: fresh %v after DNS failed", what, into)
				}
				if into > 3*time.Second && last.Status == wire.StatusStale && (s.Status == wire.StatusFresh || s.AgeMS < last.AgeMS || s.Reason == "") {
					t.Errorf("%s: from %s to %s", what, last.raw, s.raw)
				}
				last = s
			}
			if real := last.sent.Sub(began).Milliseconds(); last.AgeMS < real-1000 || last.AgeMS > real+3000 {
				t.Errorf("%s: an age of %d ms, %d ms after DNS failed", what, last.AgeMS, real)
			}
		}
		mustRequest(t, r.nc, r.b.subject("lookup.servfail"), `{"max_age":"2s"}`).mustFailWith(t, wire.TooStale)
		for _, s := range servers {
			s.All()
		}
		for service := range servers {
			waitLookup(t, r.nc, r.b, service, "fresh "+targets[service], startLimit)
		}
		for service, s := range servers {
			if n, name, qtype := s.Busiest(); n > 1 {
				t.Errorf("%s: %d queries within a second for %s %s", service, n, name, qtype)
			}
		}
	})
}

// Each DNS answer, even an unchanged one, resets a service's age on every replica. Otherwise a
// healthy service would appear stale after each TTL.
func TestDNSUnchangedAnswerResetsTheAge(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		s := dnstest.Start(t)
		s.Zone(zone("mgs", 1, 2)...)
		defineDNS(t, r.nc, r.a.subject, "mgs", s)
		waitLookup(t, r.nc, r.b, "mgs", "fresh mgs0 mgs1", startLimit)
		w := watchLookups(t, r.nc, r.b, "mgs", lookupEvery, nil)
		asked := func() int { return s.Count("_mgs._tcp.rack.internal.", "SRV") }
		before := asked()
		natstest.Eventually(t, startLimit, "DNS is queried again", func() bool { return asked() >= before+8 })
		w.stop()
		confirmations, last := 0, time.Time{}
		for _, at := range w.all() {
			if at.ObservedAt.Sub(last) > 500*time.Millisecond {
				confirmations, last = confirmations+1, at.ObservedAt
			}
		}
		if confirmations < 7 && network.Replaced() { // the last may be in flight; a busy machine misses more
			t.Errorf("DNS has answered 8 times, but lookups reflect %d", confirmations)
		}
	})
}

// Lookups distinguish an empty service from one whose DNS answers are incomplete or fail.
func TestDNSEmptyAnswersAreDistinguished(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		s := dnstest.Start(t)
		name := func(service string) string { return "_" + service + "._tcp.rack.internal." }
		s.Zone(zone("gone", 1, 2)...)
		s.Zone(zone("flicker", 1, 2)...)
		s.Zone(zone("partly", 1, 2)...)
		s.Script(name("dot"), "SRV", dnstest.Records(name("dot")+" 1 IN SRV 0 0 0 ."))
		s.Script(name("never"), "SRV", dnstest.NXDomain(3600))
		s.Script(name("dead"), "SRV", dnstest.ServFail())
		s.Script(name("lame"), "SRV", dnstest.Records(name("lame")+" 1 IN SRV 0 0 80 nowhere.rack.internal."))
		for _, service := range []string{"gone", "flicker", "partly", "dot", "never", "dead", "lame"} {
			defineDNS(t, r.nc, r.a.subject, service, s)
			if f := mustLookup(t, r.nc, r.b, service); f.Status == wire.StatusFresh && len(f.Backends) == 0 && service != "dot" && service != "never" {
				t.Errorf("%s right after it was defined: %s", service, f.raw)
			}
		}
		for _, service := range []string{"gone", "flicker", "partly"} {
			natstest.Eventually(t, startLimit, service+" is resolved", func() bool {
				f, err := tryLookup(r.nc, r.b, service, "")
				return err == nil && f.Status == wire.StatusFresh && f.Complete && len(f.Backends) == 2
			})
		}
		never := map[string]*lookupWatcher{}
		for _, service := range []string{"flicker", "partly", "dead", "lame"} {
			never[service] = watchLookups(t, r.nc, r.b, service, lookupEvery, checkNotEmpty)
		}
		s.Script(name("gone"), "SRV", dnstest.NXDomain(1))
		flicker := dnstest.Records(zone("flicker", 1, 2)[0], zone("flicker", 1, 2)[2])
		var script []dnstest.Reply
		for range 3 {
			script = append(script, dnstest.NXDomain(1), flicker, dnstest.NoData(1), dnstest.ServFail(), flicker)
		}
		s.Script(name("flicker"), "SRV", append(script, flicker)...)
		s.Script("mgs1.partly.rack.internal.", "AAAA", dnstest.ServFail())
		s.Script("mgs1.partly.rack.internal.", "A", dnstest.ServFail())
		waitLookup(t, r.nc, r.b, "gone", "fresh -", startLimit)
		waitLookup(t, r.nc, r.b, "dot", "fresh -", startLimit)
		waitLookup(t, r.nc, r.b, "never", "fresh -", startLimit)
		waitLookup(t, r.nc, r.b, "dead", string(wire.NotResolvedYet), startLimit)
		waitLookup(t, r.nc, r.b, "lame", string(wire.NotResolvedYet), startLimit)
		natstest.Eventually(t, startLimit, "the service partly keeps its resolvable backends", func() bool {
			f, err := tryLookup(r.nc, r.b, "partly", "")
			return err == nil && f.Status == wire.StatusFresh && !f.Complete && len(f.Backends) == 2 && f.Reason != ""
		})
		natstest.Eventually(t, startLimit, "the zone has flickered", func() bool { return s.Count(name("flicker"), "SRV") > 6 })
		for _, w := range never {
			w.stop()
		}
		s.Zone(zone("gone", 1, 2)...)
		natstest.Eventually(t, promisedLimit(7*time.Second), "what was gone is found again", func() bool {
			f, err := tryLookup(r.nc, r.b, "gone", "")
			return err == nil && f.Status == wire.StatusFresh && len(f.Backends) == 2
		})
		if n, name, qtype := s.Busiest(); n > 1 {
			t.Errorf("%d queries within a second for %s %s", n, name, qtype)
		}
	})
}

// waitLeader returns the running replica that has become the resolver more often than since
// records.
func waitLeader(t *testing.T, since map[*program]int, all ...*program) *program {
	t.Helper()
	var is *program
	natstest.Eventually(t, startLimit, "one of the replicas is the resolver", func() bool {
		for _, p := range all {
			if strings.Count(p.err.String(), "acquired leadership") > since[p] && p.running() {
				is = p
			}
		}
		return is != nil
	})
	return is
}

// Two replicas resolve names with TTLs of 0, 1, 2^31-1 and 2^31. Together they send at most one query
// a second for each name and type, whatever happens to the leader: it is cut off for longer than its
// term and returns, its successor is killed, and the remaining replica is restarted.
func TestOneQueryASecond(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		nc := natstest.Connect(t, n.URL())
		s := dnstest.Start(t)
		ttls := map[string]uint32{"zero": 0, "huge": 1<<31 - 1, "top": 1 << 31, "one": 1}
		for service, ttl := range ttls {
			s.Zone(zone(service, ttl, 2)...)
		}
		lines := map[*program]*natstest.Proxy{}
		serve := func() *program {
			line := natstest.StartProxy(t, n.URL())
			p := serveProcess(t, line.URL(), "resolve")
			lines[p] = line
			return p
		}
		p, q := serve(), serve()
		for service := range ttls {
			defineDNS(t, nc, plainSubject, service, s)
		}
		for service := range ttls {
			natstest.Eventually(t, startLimit, service+" is resolved", func() bool {
				f, err := tryLookup(nc, nil, service, "")
				return err == nil && f.Status == wire.StatusFresh && len(f.Backends) == 2
			})
		}
		mustRequest(t, nc, "muster.resolve.define.again", fmt.Sprintf(`{"dns":{"name":"_zero._tcp.rack.internal.","servers":[%q]}}`, s.Addr())).mustSucceed(t) // the same name twice
		for service := range ttls {
			watchLookups(t, nc, nil, service, 250*time.Millisecond, checkNotEmpty)
		}
		asked := func() int { return s.Count("_zero._tcp.rack.internal.", "SRV") }
		takenOver := func(what string) {
			t.Helper()
			since, before := time.Now(), asked()
			natstest.Eventually(t, startLimit, "another replica queries DNS", func() bool { return asked() > before+1 })
			if took := s.Queries("_zero._tcp.rack.internal.", "SRV")[before].At.Sub(since); took > promisedLimit(10*time.Second) {
				t.Errorf("%s: no query for %v", what, took)
			}
			waitLookup(t, nc, nil, "zero", "fresh mgs0 mgs1", startLimit)
		}
		first := waitLeader(t, nil, p, q)
		second := map[*program]*program{p: q, q: p}[first]
		natstest.Eventually(t, startLimit, "DNS is queried every second", func() bool { return asked() > 4 })
		if few := s.Count("_huge._tcp.rack.internal.", "SRV"); few > 2 {
			t.Errorf("a TTL of 2^31-1 was queried %d times", few)
		}

		lines[first].Cut()
		cutOff := time.Now()
		waitLeader(t, nil, second)
		if took := time.Since(cutOff); took > promisedLimit(10*time.Second) {
			t.Errorf("the other replica took over after %v", took)
		}
		takenOver("cut off")
		lines[first].Heal()
		mark := asked()
		natstest.Eventually(t, startLimit, "both replicas continue", func() bool { return asked() > mark+3 })

		taken := map[*program]int{first: strings.Count(first.err.String(), "acquired leadership")}
		second.signal(syscall.SIGKILL)
		takenOver("killed")
		if waitLeader(t, taken, first) != first {
			t.Error("no replica took over")
		}

		first.signal(syscall.SIGTERM)
		if code := first.waitExit(startLimit); code != 0 {
			t.Errorf("exit code %d", code)
		}
		serveProcess(t, n.URL(), "resolve")
		takenOver("begun again")
		if most, name, qtype := s.Busiest(); most > 1 {
			t.Errorf("%d queries within a second for %s %s", most, name, qtype)
		}
	})
}

// When the only replica stops, its published answer expires within 15 s. A replica that starts
// later reports stale results until it has queried DNS.
func TestResolveIsStaleWithoutAResolver(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		nc := natstest.Connect(t, n.URL())
		s := dnstest.Start(t)
		s.Zone(zone("mgs", 60, 2)...)
		p := serveProcess(t, n.URL(), "resolve")
		defineDNS(t, nc, plainSubject, "mgs", s)
		mustRequest(t, nc, "muster.resolve.define.fixed", `{"static":{"a":"[fd00::1]:80"}}`).mustSucceed(t)
		natstest.Eventually(t, startLimit, "it is resolved", func() bool {
			f, err := tryLookup(nc, nil, "mgs", "")
			return err == nil && f.Status == wire.StatusFresh
		})
		kv := openKV(t, nc, "muster_resolved")
		present := func(key string) bool { _, err := kv.Get(testContext(t), key); return err == nil }
		natstest.Eventually(t, startLimit, "answers are published", func() bool { return present("mgs") && present("fixed") })
		p.signal(syscall.SIGKILL)
		killed := time.Now()
		s.All(dnstest.ServFail())
		natstest.Eventually(t, 2*startLimit, "the published answers are gone", func() bool { return !present("mgs") && !present("fixed") })
		if gone := time.Since(killed); gone > promisedLimit(15*time.Second) {
			t.Errorf("the published answers stayed for %v", gone)
		}
		serveProcess(t, n.URL(), "resolve")
		f := mustLookup(t, nc, nil, "mgs")
		if f.Status != wire.StatusStale || len(f.Backends) != 2 || f.AgeMS < 10_000 {
			t.Errorf("after a time without any replica: %s", f.raw)
		}
		if f := mustLookup(t, nc, nil, "fixed"); !f.matches("fresh a") {
			t.Errorf("after a time without any replica: %s", f.raw)
		}
	})
}
