package acceptance

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"muster/internal/network"
	"muster/runtime/natstest"
	"muster/wire"
)

// A backend that is never renewed is listed by both replicas for its whole TTL, and at most 2 s longer.
func TestSilentBackendIsGone(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r, ttl := newResolvePair(t), shortTTL()
		register(t, r.nc, r.a, "mgs", "stays", "1h")
		began := time.Now()
		register(t, r.nc, r.a, "mgs", "silent", ttl.String())
		watches := []*lookupWatcher{}
		for _, at := range []*replica{r.a, r.b} {
			waitLookup(t, r.nc, at, "mgs", "fresh silent stays", promisedLimit(time.Second))
			watches = append(watches, watchLookups(t, r.nc, at, "mgs", lookupEvery, nil))
		}
		for _, at := range []*replica{r.a, r.b} {
			waitLookup(t, r.nc, at, "mgs", "fresh stays", promisedLimit(ttl+2*time.Second-time.Since(began)))
		}
		for i, w := range watches {
			w.stop()
			for _, s := range w.all() {
				if early := s.received.Sub(began) < ttl; early && s.raw != "" && !s.matches("fresh silent stays") {
					t.Errorf("replica %d, %v after registering: %s", i, s.sent.Sub(began), s)
				}
			}
		}
		waitLookup(t, r.nc, r.b, "mgs", "fresh stays", promisedLimit(0))
	})
}

// A backend that is renewed for longer than its TTL is listed by both replicas without a gap.
func TestHeartbeatsKeepABackend(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r, ttl := newResolvePair(t), shortTTL()
		last := time.Now()
		l := register(t, r.nc, r.a, "mgs", "mgs0", ttl.String())
		if l.TTL != ttl.String() || l.Lease == "" || l.Revision == 0 || time.Until(l.ExpiresAt) > ttl || l.ExpiresAt.Sub(last) < ttl-time.Second {
			t.Errorf("got %+v", l)
		}
		var watches []*lookupWatcher
		for _, at := range []*replica{r.a, r.b} {
			waitLookup(t, r.nc, at, "mgs", "fresh mgs0", promisedLimit(time.Second))
			watches = append(watches, watchLookups(t, r.nc, at, "mgs", lookupEvery, nil))
		}
		tick := time.NewTicker(ttl / 5)
		defer tick.Stop()
		for i := range 6 { // alternate between the replicas
			<-tick.C
			last = time.Now()
			at := []*replica{r.a, r.b}[i%2]
			var again wire.Lease
			mustRequest(t, r.nc, at.subject("heartbeat.mgs.mgs0"), leaseBody(l.Lease)).mustDecode(t, &again)
			if again.Lease != l.Lease || again.Revision <= l.Revision || !again.ExpiresAt.After(l.ExpiresAt) {
				t.Errorf("renewed as %+v after %+v", again, l)
			}
			l = again
		}
		for _, at := range []*replica{r.a, r.b} {
			waitLookup(t, r.nc, at, "mgs", "fresh -", promisedLimit(ttl+2*time.Second-time.Since(last)))
		}
		for i, w := range watches {
			w.stop()
			for _, s := range w.all() {
				if s.received.Before(last.Add(ttl)) && s.raw != "" && !s.matches("fresh mgs0") {
					t.Errorf("replica %d, a gap %v before the last heartbeat: %s", i, last.Sub(s.sent), s)
				}
			}
		}
	})
}

// A lease lasts exactly its TTL, although NATS counts a key's TTL in whole seconds.
func TestLeaseLastsFractionsOfASecond(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		if !network.Replaced() {
			t.Skip("a margin of 100 ms needs fake time")
		}
		r := newResolvePair(t)
		l := register(t, r.nc, r.a, "mgs", "mgs0", "2900ms")
		<-time.After(2800 * time.Millisecond)
		if f := mustLookup(t, r.nc, r.b, "mgs"); f.String() != "fresh mgs0" {
			t.Errorf("100 ms before the lease ends: %s", f.raw)
		}
		mustRequest(t, r.nc, r.b.subject("heartbeat.mgs.mgs0"), leaseBody(l.Lease)).mustSucceed(t)
	})
}

func TestTTLsThatAreInvalidAreRefused(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		startResolve(t, n.URL(), "resolve")
		nc := natstest.Connect(t, n.URL())
		for _, ttl := range []string{
			`"500ms"`, `"0"`, `"0s"`, `"-1"`, `"-1s"`, `"1e12"`, `"999ms"`, `"3601s"`, `"1h0m1s"`, `"ten"`, `"10"`, "500", "0", "-1", "1e12", "1500", "1.5", "true", "{}", `["10s"]`,
		} {
			e := mustRequest(t, nc, "muster.resolve.register.mgs.mgs0", `{"address":"[fd00::1]:80","ttl":`+ttl+`}`).mustFailWith(t, wire.InvalidRequest)
			if e.Details["field"] != "ttl" || !strings.Contains(e.Message, "1s to 1h") {
				t.Errorf("ttl %s: field %v, %s", ttl, e.Details["field"], e.Message)
			}
		}
		mustRequest(t, nc, "muster.resolve.lookup.mgs", "").mustFailWith(t, wire.ServiceNotFound)
		for _, ttl := range []string{`"1s"`, `"1h"`, "null"} {
			mustRequest(t, nc, "muster.resolve.register.mgs.mgs0", `{"address":"[fd00::1]:80","ttl":`+ttl+`}`).mustSucceed(t)
		}
		var l wire.Lease
		mustRequest(t, nc, "muster.resolve.register.mgs.mgs0", `{"address":"[fd00::1]:80"}`).mustDecode(t, &l)
		if l.TTL != "30s" {
			t.Errorf("without a ttl it is %s", l.TTL)
		}
	})
}

// A backend was stopped for longer than its TTL. Its late heartbeat does not revive the lease, on
// any replica, after any delay, with or without a request id.
func TestLateHeartbeatRevivesNothing(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		type beat struct {
			backend string
			lease   wire.Lease
			at      *replica
			after   time.Duration
			headers []string
		}
		var all []beat
		for i, after := range []time.Duration{0, 50 * time.Millisecond, 300 * time.Millisecond, time.Second, 3 * time.Second} {
			for j, at := range []*replica{r.a, r.b} {
				for k, headers := range [][]string{nil, {"Muster-Request-Id", fmt.Sprintf("beat-%d-%d", i, j)}} {
					all = append(all, beat{backend: fmt.Sprintf("b%d-%d-%d", i, j, k), at: at, after: after, headers: headers})
				}
			}
		}
		for i := range all {
			all[i].lease = register(t, r.nc, r.a, "mgs", all[i].backend, "3s")
		}
		registered := time.Now()
		for _, l := range all {
			<-time.After(time.Until(registered.Add(3*time.Second + l.after)))
			// Until a replica has evidence that the lease could have been renewed, it lists the
			// backend and accepts heartbeats.
			natstest.Eventually(t, promisedLimit(2*time.Second), l.backend+" is no longer listed", func() bool {
				f, err := tryLookup(r.nc, l.at, "mgs", "")
				return err == nil && f.code == "" && !strings.Contains(f.names(), l.backend)
			})
			for _, op := range []string{"heartbeat", "deregister"} {
				e := mustRequest(t, r.nc, l.at.subject(op+".mgs."+l.backend), leaseBody(l.lease.Lease), l.headers...).mustFailWith(t, wire.LeaseExpired)
				if strings.Contains(e.Message, l.lease.Lease) {
					t.Error("the message holds the lease")
				}
			}
			mustRequest(t, r.nc, l.at.subject("register.mgs."+l.backend), fmt.Sprintf(`{"address":"[fd00::1]:80","lease":%q}`, l.lease.Lease)).mustFailWith(t, wire.LeaseExpired)
		}
		for _, at := range []*replica{r.a, r.b} {
			if f := mustLookup(t, r.nc, at, "mgs"); !f.matches("fresh -") {
				t.Errorf("%s: %s", at.name, f.raw)
			}
		}
		if again := register(t, r.nc, r.b, "mgs", all[0].backend, "1h"); again.Lease == all[0].lease.Lease {
			t.Error("the old lease was given again")
		}
		waitLookup(t, r.nc, r.a, "mgs", "fresh "+all[0].backend, promisedLimit(time.Second))
	})
}

// A new process registers with the name of one that still holds a lease. The old process's
// deregistration removes nothing.
func TestOldProcessDeregistersAfterItsSuccessorRegistered(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		old := register(t, r.nc, r.a, "mgs", "mgs0", "1h", "Muster-Request-Id", "old")
		successor := register(t, r.nc, r.b, "mgs", "mgs0", "1h")
		if old.Lease == successor.Lease {
			t.Fatal("both hold the same lease")
		}
		waitLookup(t, r.nc, r.a, "mgs", "fresh mgs0", promisedLimit(time.Second))
		w := watchLookups(t, r.nc, r.a, "mgs", 10*time.Millisecond, checkNotEmpty)
		for _, at := range []*replica{r.a, r.b} {
			for _, op := range []string{"deregister", "heartbeat"} {
				if e := mustRequest(t, r.nc, at.subject(op+".mgs.mgs0"), leaseBody(old.Lease)).mustFailWith(t, wire.LeaseExpired); e.Details["taken"] != true {
					t.Errorf("%s does not report that the name is taken: %v", op, e)
				}
			}
		}
		if again := register(t, r.nc, r.b, "mgs", "mgs0", "1h", "Muster-Request-Id", "old"); again != old { // a retry gets its first outcome, and does nothing
			t.Errorf("a retry got %+v, the first attempt %+v", again, old)
		}
		mustRequest(t, r.nc, r.a.subject("heartbeat.mgs.mgs0"), leaseBody(successor.Lease)).mustSucceed(t)
		w.stop()
		mustRequest(t, r.nc, r.a.subject("deregister.mgs.mgs0"), leaseBody(successor.Lease)).mustSucceed(t)
		for _, at := range []*replica{r.a, r.b} {
			waitLookup(t, r.nc, at, "mgs", "fresh -", promisedLimit(time.Second))
		}
		if e := mustRequest(t, r.nc, r.b.subject("deregister.mgs.mgs0"), leaseBody(successor.Lease)).mustFailWith(t, wire.LeaseExpired); e.Details["taken"] != false {
			t.Errorf("the name is free, but the error is %v", e)
		}
	})
}

// An equal definition changes nothing, and returns the revision of the first.
func TestDefinedTwiceIsOneRevision(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		copies := openKV(t, r.nc, "muster_resolved")
		for service, source := range map[string]string{"leased": `{"leases":{}}`, "fixed": `{"static":{"a":"[fd00::1]:80"}}`} {
			var first, second wire.ServiceDefined
			mustRequest(t, r.nc, r.a.subject("define."+service), source).mustDecode(t, &first)
			natstest.Eventually(t, startLimit, service+" is resolved", func() bool { _, err := copies.Get(testContext(t), service); return err == nil })
			mustRequest(t, r.nc, r.b.subject("define."+service), source).mustDecode(t, &second)
			if first.Revision == 0 || first != second {
				t.Errorf("defined as %+v, and then as %+v", first, second)
			}
		}
	})
}

// A removed service leaves nothing behind for a second remove or for an old lease.
func TestRemoveService(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		l := register(t, r.nc, r.a, "mgs", "mgs0", "1h")
		waitLookup(t, r.nc, r.b, "mgs", "fresh mgs0", promisedLimit(time.Second))
		mustRequest(t, r.nc, r.b.subject("remove.mgs"), "").mustSucceed(t)
		mustRequest(t, r.nc, r.a.subject("heartbeat.mgs.mgs0"), leaseBody(l.Lease)).mustFailWith(t, wire.LeaseExpired)
		for _, at := range []*replica{r.a, r.b} {
			waitLookup(t, r.nc, at, "mgs", string(wire.ServiceNotFound), promisedLimit(time.Second))
			mustRequest(t, r.nc, at.subject("remove.mgs"), "").mustFailWith(t, wire.ServiceNotFound)
		}
		mustRequest(t, r.nc, r.a.subject("define.mgs"), `{"static":{"a":"[fd00::1]:80"}}`).mustSucceed(t)
		for _, at := range []*replica{r.a, r.b} {
			waitLookup(t, r.nc, at, "mgs", "fresh a", promisedLimit(time.Second))
		}
		mustRequest(t, r.nc, r.a.subject("register.mgs.mgs0"), `{"address":"[fd00::1]:80"}`).mustFailWith(t, wire.InvalidRequest)
		mustRequest(t, r.nc, r.a.subject("remove.mgs"), "").mustSucceed(t)
		natstest.Eventually(t, startLimit, "the published answer is gone", func() bool {
			_, err := openKV(t, r.nc, "muster_resolved").Get(testContext(t), "mgs")
			return err != nil
		})
		register(t, r.nc, r.b, "mgs", "mgs0", "1h")
		waitLookup(t, r.nc, r.a, "mgs", "fresh mgs0", promisedLimit(time.Second))
	})
}

// A remove races two registrations. Each registrant either learns from its next heartbeat that its
// lease is gone, or is listed by both replicas. Once the survivors deregister, the service is empty.
func TestRemoveRacesRegister(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		const body = `{"address":"[fd00::1]:80","ttl":"1h"}`
		for i := range 30 {
			service := fmt.Sprintf("s%d", i)
			register(t, r.nc, r.a, service, "first", "1h")
			requests := []request{
				{r.b.subject("register." + service + ".b0"), body, nil},
				{r.a.subject("remove." + service), "", nil},
				{r.b.subject("register." + service + ".b2"), body, nil},
			}
			// The first round is sequential, so that there is a lease of each kind in any schedule.
			var answers []parsedReply
			if i == 0 {
				for _, q := range requests {
					answers = append(answers, mustRequest(t, r.nc, q.subject, q.body))
				}
			} else {
				answers = requestConcurrently(t, r.nc, len(requests), func(j int) request { return requests[j] })
			}
			answers[1].mustSucceed(t)
			var left []string
			leases := map[string]string{}
			for _, j := range []int{0, 2} {
				var l wire.Lease
				answers[j].mustDecode(t, &l)
				backend := fmt.Sprintf("b%d", j)
				if a := mustRequest(t, r.nc, r.a.subject("heartbeat."+service+"."+backend), leaseBody(l.Lease)); a.failure != nil {
					a.mustFailWith(t, wire.LeaseExpired)
					continue
				}
				left, leases[backend] = append(left, backend), l.Lease
			}
			if i == 0 && !slices.Equal(left, []string{"b2"}) {
				t.Fatalf("leases %v survive, want only the one registered after the remove", left)
			}
			for _, at := range []*replica{r.a, r.b} {
				if len(left) > 0 {
					waitLookup(t, r.nc, at, service, "fresh "+strings.Join(left, " "), promisedLimit(time.Second))
					continue
				}
				natstest.Eventually(t, promisedLimit(time.Second), service+" has no backend at "+at.name, func() bool {
					f, err := tryLookup(r.nc, at, service, "")
					return err == nil && (f.code == wire.ServiceNotFound || f.String() == "fresh -")
				})
			}
			if len(left) == 0 {
				continue
			}
			for backend, lease := range leases {
				mustRequest(t, r.nc, r.a.subject("deregister."+service+"."+backend), leaseBody(lease)).mustSucceed(t)
			}
			for _, at := range []*replica{r.a, r.b} {
				waitLookup(t, r.nc, at, service, "fresh -", promisedLimit(time.Second))
			}
		}
	})
}
