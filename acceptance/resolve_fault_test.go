package acceptance

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/functions/resolve/dns/dnstest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// defineServices defines a DNS, a static and a leased service, and waits until both replicas return
// their backends.
func (r *resolvePair) defineServices(server *dnstest.Server) {
	r.t.Helper()
	server.Zone(zone("named", 1, 2)...)
	defineDNS(r.t, r.nc, r.a.subject, "named", server)
	mustRequest(r.t, r.nc, r.a.subject("define.fixed"), `{"static":{"a":"[fd00::1]:80"}}`).mustSucceed(r.t)
	register(r.t, r.nc, r.a, "leased", "b", "1h")
	r.waitExpected(startLimit)
}

var expectedLookups = map[string]string{"named": "fresh mgs0 mgs1", "fixed": "fresh a", "leased": "fresh b"}

// waitExpected waits until both replicas return expectedLookups.
func (r *resolvePair) waitExpected(limit time.Duration) {
	r.t.Helper()
	for service, want := range expectedLookups {
		for _, at := range []*replica{r.a, r.b} {
			waitLookup(r.t, r.nc, at, service, want, limit)
		}
	}
}

// watchExpected checks, until stop is called, that every lookup returns the expected backends
// (fresh or stale), Unavailable or NotResolvedYet.
func (r *resolvePair) watchExpected() (stop func()) {
	var watches []*lookupWatcher
	for service, want := range expectedLookups {
		for _, at := range []*replica{r.a, r.b} {
			watches = append(watches, watchLookups(r.t, r.nc, at, service, lookupEvery, func(f lookupResult) error {
				names, _ := strings.CutPrefix(want, "fresh ")
				switch {
				case f.code == wire.Unavailable, f.code == wire.NotResolvedYet:
				case f.code != "" || f.names() != names:
					return errors.New("neither correct nor stale")
				}
				return nil
			}))
		}
	}
	return func() {
		for _, w := range watches {
			w.stop()
		}
	}
}

func TestResolveAcrossABrokerRestart(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		r.defineServices(dnstest.Start(t))
		stop := r.watchExpected()
		defer stop()
		r.node.Restart()
		up := time.Now()
		r.waitExpected(2 * startLimit)
		if took := time.Since(up); took > promisedLimit(5*time.Second) {
			t.Errorf("correct again %v after the restart", took)
		}
		r.node.DisableJetStream()
		for _, at := range []*replica{r.a, r.b} {
			for service := range expectedLookups {
				natstest.Eventually(t, promisedLimit(2*time.Second), "lookups are stale at "+at.name, func() bool {
					f, err := tryLookup(r.nc, at, service, "")
					return err == nil && f.Status == wire.StatusStale && f.Reason != ""
				})
			}
			a := mustRequest(t, r.nc, at.subject("lookup.unknown"), "")
			if e := a.mustFailWith(t, wire.Unavailable); e.Details["reason"] != wire.JetStreamUnavailable {
				t.Errorf("an unknown service during the outage: %s", a.raw)
			}
		}
		r.node.EnableJetStream()
		r.waitExpected(startLimit)
		waitLookup(t, r.nc, r.a, "unknown", string(wire.ServiceNotFound), promisedLimit(5*time.Second))
	})
}

// Each bucket is deleted directly. The replicas recreate the buckets of leases, and the backends
// register again. The operator must recreate muster_services.
func TestResolveOfDeletedBuckets(t *testing.T) {
	for _, bucket := range []string{"muster_resolved", "muster_backends", "muster_services"} {
		t.Run(bucket, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				r := newResolvePair(t)
				r.defineServices(dnstest.Start(t))
				js, err := jetstream.New(r.nc, jetstream.WithDefaultTimeout(startLimit))
				if err != nil {
					t.Fatal(err)
				}
				stream, err := js.Stream(testContext(t), "KV_"+bucket)
				if err != nil {
					t.Fatal(err)
				}
				config := stream.CachedInfo().Config
				stop := r.watchExpected()
				if err := js.DeleteStream(testContext(t), "KV_"+bucket); err != nil {
					t.Fatal(err)
				}
				deleted := time.Now()
				if bucket == "muster_services" {
					natstest.Eventually(t, promisedLimit(3*time.Second), "all is stale", func() bool {
						for service := range expectedLookups {
							if f, err := tryLookup(r.nc, r.b, service, ""); err != nil || f.Status != wire.StatusStale {
								return false
							}
						}
						return true
					})
					if _, err := js.CreateStream(testContext(t), config); err != nil {
						t.Fatal(err)
					}
					deleted = time.Now()
				}
				natstest.Eventually(t, startLimit, "lookups work again", func() bool {
					a, err := tryRequest(r.nc, time.Second, r.a.subject("define.fixed"), `{"static":{"a":"[fd00::1]:80"}}`)
					b, errB := tryRequest(r.nc, time.Second, r.a.subject("register.leased.b"), `{"address":"[fd00::1]:80","ttl":"1h"}`)
					return err == nil && errB == nil && a.failure == nil && b.failure == nil
				})
				if bucket == "muster_services" {
					stop() // the definition of the DNS source is lost, and with it the service
					for _, at := range []*replica{r.a, r.b} {
						waitLookup(t, r.nc, at, "fixed", "fresh a", startLimit)
						waitLookup(t, r.nc, at, "named", string(wire.ServiceNotFound), startLimit)
					}
				} else {
					r.waitExpected(startLimit)
					stop()
				}
				if took := time.Since(deleted); took > promisedLimit(5*time.Second) {
					t.Errorf("correct again %v after the bucket was recreated", took)
				}
			})
		})
	}
}

// A bucket with the defaults of `nats kv add` has no TTLs. Muster stores no lease in it, because
// the lease would never expire. Requests fail, and the readiness check names the setting.
func TestResolveOnBucketsMadeByHand(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		nc := natstest.Connect(t, n.URL())
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"muster_services", "muster_backends", "muster_resolved"} {
			if _, err := js.CreateKeyValue(testContext(t), jetstream.KeyValueConfig{Bucket: name}); err != nil {
				t.Fatal(err)
			}
		}
		r := connectResolve(t, n.URL(), "resolve")
		waitLookup(t, nc, nil, "fixed", string(wire.ServiceNotFound), startLimit) // the caller's server knows of the replica
		s := dnstest.Start(t)
		s.Zone(zone("named", 1, 2)...)
		mustRequest(t, nc, "muster.resolve.define.fixed", `{"static":{"a":"[fd00::1]:80"}}`).mustSucceed(t)
		defineDNS(t, nc, plainSubject, "named", s)
		waitLookup(t, nc, nil, "fixed", "fresh a", startLimit)
		e := mustRequest(t, nc, "muster.resolve.register.leased.b", `{"address":"[fd00::1]:80"}`).mustFailWith(t, wire.Unavailable)
		if !strings.Contains(e.Message, "muster_backends") {
			t.Errorf("the error does not name the bucket: %s", e.Message)
		}
		if f := mustLookup(t, nc, nil, "named"); f.code != wire.NotResolvedYet {
			t.Errorf("want NotResolvedYet, got %s", f.raw)
		}
		if got := r.failingCheck(testContext(t)); !strings.Contains(got, "allow_msg_ttl") {
			t.Errorf("not ready because of %q", got)
		}
		if keys, err := openKV(t, nc, "muster_backends").Keys(testContext(t)); err == nil {
			t.Errorf("leases were stored without a TTL: %v", keys)
		}
	})
}

// An unreadable record is never treated as missing, overwritten, or reported as an empty service.
func TestResolveOfUnreadableRecords(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		register(t, r.nc, r.a, "mgs", "good", "1h")
		put := func(bucket, key string) {
			if _, err := openKV(t, r.nc, bucket).PutString(testContext(t), key, "not json"); err != nil {
				t.Fatal(err)
			}
		}
		put("muster_backends", "mgs.bad")
		put("muster_backends", "only.bad")
		put("muster_services", "broken")
		for _, at := range []*replica{r.a, r.b} {
			natstest.Eventually(t, startLimit, "the other backend still serves", func() bool {
				f, err := tryLookup(r.nc, at, "mgs", "")
				return err == nil && f.String() == "fresh good" && !f.Complete && strings.Contains(f.Reason, "bad")
			})
			waitLookup(t, r.nc, at, "only", string(wire.CorruptRecord), startLimit)
			waitLookup(t, r.nc, at, "broken", string(wire.CorruptRecord), startLimit)
			for op, body := range map[string]string{
				"lookup.broken": "", "remove.broken": "", "define.broken": `{"leases":{}}`, "register.broken.a": `{"address":"[fd00::1]:80"}`,
				"register.mgs.bad": `{"address":"[fd00::1]:80"}`, "heartbeat.mgs.bad": leaseBody("x"), "deregister.mgs.bad": leaseBody("x"),
			} {
				e := mustRequest(t, r.nc, at.subject(op), body).mustFailWith(t, wire.CorruptRecord)
				if e.Details["bucket"] == nil || e.Details["key"] == nil || intDetail(e, "revision") <= 0 {
					t.Errorf("%s: details %v", op, e.Details)
				}
			}
			natstest.Eventually(t, startLimit, "the record is listed as corrupt", func() bool { // a lookup reads from the leader, but a list does not
				var list wire.Services
				mustRequest(t, r.nc, at.subject("services"), "").mustDecode(t, &list)
				line := slices.IndexFunc(list.Services, func(l wire.ServiceLine) bool { return l.Service == "broken" })
				return line >= 0 && list.Services[line].Error == wire.CorruptRecord
			})
		}
		put("muster_resolved", "mgs") // the resolver owns the published answer, and rewrites it
		natstest.Eventually(t, startLimit, "the published answer is readable again", func() bool {
			e, err := openKV(t, r.nc, "muster_resolved").Get(testContext(t), "mgs")
			return err == nil && json.Valid(e.Value())
		})
		if e, err := openKV(t, r.nc, "muster_services").Get(testContext(t), "broken"); err != nil || string(e.Value()) != "not json" {
			t.Errorf("the broken record is %v, %v", e, err)
		}
	})
}

// DNS returns a different answer each time. Every lookup returns exactly one of those answers, and
// each change is one revision.
func TestDNSAnswersDifferentlyEachTime(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		s := dnstest.Start(t)
		all := zone("mgs", 1, 4)
		s.Zone(all...)
		var srv []string
		for i := range 4 {
			srv = append(srv, all[2*i])
		}
		s.Script("_mgs._tcp.rack.internal.", "SRV", // a subset, the same in another order, and another subset
			dnstest.Records(srv[0], srv[1]), dnstest.Records(srv[1], srv[0]), dnstest.Records(srv[2], srv[3]), dnstest.Records(srv[3], srv[2]),
			dnstest.Records(srv[0], srv[1], srv[2], srv[3]), dnstest.Records(srv[3], srv[0], srv[2], srv[1]))
		defineDNS(t, r.nc, r.a.subject, "mgs", s)
		watch := watchLookups(t, r.nc, r.b, "mgs", lookupEvery, func(f lookupResult) error {
			if got := f.String(); !slices.Contains([]string{string(wire.NotResolvedYet), "fresh mgs0 mgs1", "fresh mgs2 mgs3", "fresh mgs0 mgs1 mgs2 mgs3"}, got) && f.Status != wire.StatusStale {
				return errors.New("an answer that DNS never gave")
			}
			return nil
		})
		waitLookup(t, r.nc, r.b, "mgs", "fresh mgs0 mgs1 mgs2 mgs3", startLimit)
		natstest.Eventually(t, startLimit, "DNS is queried again", func() bool { return s.Count("_mgs._tcp.rack.internal.", "SRV") > 7 })
		watch.stop()
		history, err := openKV(t, r.nc, "muster_services").History(testContext(t), "mgs")
		if err != nil {
			t.Fatal(err)
		}
		if len(history) != 4 { // defined, and three sets
			for _, e := range history {
				t.Logf("revision %d: %s", e.Revision(), e.Value())
			}
			t.Errorf("%d revisions, want 4: neither a new order nor a refresh is a change", len(history))
		}
	})
}

// A service is redefined repeatedly while DNS is queried. Lookups always reflect the current
// source.
func TestDefinedAgainDuringDNSQueries(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		s, slow := dnstest.Start(t), dnstest.Start(t)
		s.Zone(zone("mgs", 1, 2)...)
		slow.All(dnstest.Silent())
		defineDNS(t, r.nc, r.a.subject, "mgs", s)
		waitLookup(t, r.nc, r.b, "mgs", "fresh mgs0 mgs1", startLimit)
		define := func(body string) (d wire.ServiceDefined) {
			mustRequest(t, r.nc, r.b.subject("define.mgs"), body).mustDecode(t, &d)
			return d
		}
		same := fmt.Sprintf(`{"dns":{"name":"_mgs._tcp.rack.internal","servers":[%q]}}`, s.Addr())
		if a, b := define(same), define(same); a != b {
			t.Errorf("defined equally at revision %d and %d", a.Revision, b.Revision)
		}
		w := watchLookups(t, r.nc, r.b, "mgs", lookupEvery, checkNotEmpty)
		for i := range 5 {
			defineDNS(t, r.nc, r.a.subject, "mgs", slow)
			waitLookup(t, r.nc, r.b, "mgs", string(wire.NotResolvedYet), promisedLimit(time.Second))
			define(fmt.Sprintf(`{"static":{"s%d":"[fd00::1]:80"}}`, i))
			waitLookup(t, r.nc, r.a, "mgs", fmt.Sprintf("fresh s%d", i), promisedLimit(time.Second))
		}
		define(same)
		waitLookup(t, r.nc, r.b, "mgs", "fresh mgs0 mgs1", startLimit)
		w.stop()
		if n, _, _ := s.Busiest(); n > 1 {
			t.Errorf("%d queries within a second", n)
		}
	})
}

// During a rolling restart of the replicas, no lookup is lost and none omits a backend.
func TestResolveDuringARollingRestart(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		nc := natstest.Connect(t, n.URL())
		s := dnstest.Start(t)
		s.Zone(zone("named", 10, 2)...)
		replicas := []*program{serveProcess(t, n.URL(), "resolve")}
		defineDNS(t, nc, plainSubject, "named", s)
		mustRequest(t, nc, "muster.resolve.define.fixed", `{"static":{"a":"[fd00::1]:80"}}`).mustSucceed(t)
		register(t, nc, nil, "leased", "b", "1h")
		for service, want := range expectedLookups {
			waitLookup(t, nc, nil, service, want, startLimit)
		}
		replicas = append(replicas, serveProcess(t, n.URL(), "resolve")) // started last, because a lookup shows the state of only one replica
		var watches []*lookupWatcher
		for service, want := range expectedLookups {
			watches = append(watches, watchLookups(t, nc, nil, service, 10*time.Millisecond, func(f lookupResult) error {
				if !f.matches(want) {
					return fmt.Errorf("not %s", want)
				}
				return nil
			}))
		}
		for i := range 4 {
			old := replicas[i%2]
			old.signal(syscall.SIGTERM)
			if code := old.waitExit(startLimit); code != 0 {
				t.Errorf("exit code %d", code)
			}
			replicas[i%2] = serveProcess(t, n.URL(), "resolve")
		}
		asked := 0
		for _, w := range watches {
			w.stop()
			for _, seen := range w.all() {
				asked++
				if seen.String() == " -" {
					t.Error("a lookup was lost")
				}
			}
		}
		if asked < 20 {
			t.Errorf("only %d lookups were made", asked)
		}
		if most, name, _ := s.Busiest(); most > 1 {
			t.Errorf("%d queries within a second for %s", most, name)
		}
	})
}
