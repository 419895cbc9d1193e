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
		r, ttl := newResolvers(t), shortTTL()
		register(t, r.nc, r.a, "mgs", "stays", "1h")
		began := time.Now()
		register(t, r.nc, r.a, "mgs", "silent", ttl.String())
		watches := []*watching{}
		for _, at := range []*replica{r.a, r.b} {
			becomes(t, r.nc, at, "mgs", "fresh silent stays", ruleLimit(time.Second))
			watches = append(watches, watchLookups(t, r.nc, at, "mgs", lookupEvery, nil))
		}
		for _, at := range []*replica{r.a, r.b} {
			becomes(t, r.nc, at, "mgs", "fresh stays", ruleLimit(ttl+2*time.Second-time.Since(began)))
		}
		for i, w := range watches {
			w.stop()
			for _, s := range w.all() {
				if early := s.answered.Sub(began) < ttl; early && s.raw != "" && !s.still("fresh silent stays") {
					t.Errorf("replica %d, %v after registering: %s", i, s.at.Sub(began), s)
				}
			}
		}
		becomes(t, r.nc, r.b, "mgs", "fresh stays", ruleLimit(0))
	})
}

// A backend that is renewed for longer than its TTL is listed by both replicas without a gap.
func TestHeartbeatsKeepABackend(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r, ttl := newResolvers(t), shortTTL()
		last := time.Now()
		l := register(t, r.nc, r.a, "mgs", "mgs0", ttl.String())
		if l.TTL != ttl.String() || l.Lease == "" || l.Revision == 0 || time.Until(l.ExpiresAt) > ttl || l.ExpiresAt.Sub(last) < ttl-time.Second {
			t.Errorf("got %+v", l)
		}
		var watches []*watching
		for _, at := range []*replica{r.a, r.b} {
			becomes(t, r.nc, at, "mgs", "fresh mgs0", ruleLimit(time.Second))
			watches = append(watches, watchLookups(t, r.nc, at, "mgs", lookupEvery, nil))
		}
		tick := time.NewTicker(ttl / 5)
		defer tick.Stop()
		for i := range 6 { // by turns, as callers come to whichever replica
			<-tick.C
			last = time.Now()
			at := []*replica{r.a, r.b}[i%2]
			var again wire.Lease
			ask(t, r.nc, at.subject("heartbeat.mgs.mgs0"), withLease(l.Lease)).into(t, &again)
			if again.Lease != l.Lease || again.Revision <= l.Revision || !again.ExpiresAt.After(l.ExpiresAt) {
				t.Errorf("renewed as %+v after %+v", again, l)
			}
			l = again
		}
		for _, at := range []*replica{r.a, r.b} {
			becomes(t, r.nc, at, "mgs", "fresh -", ruleLimit(ttl+2*time.Second-time.Since(last)))
		}
		for i, w := range watches {
			w.stop()
			for _, s := range w.all() {
				if s.answered.Before(last.Add(ttl)) && s.raw != "" && !s.still("fresh mgs0") {
					t.Errorf("replica %d, a gap %v before the last heartbeat: %s", i, last.Sub(s.at), s)
				}
			}
		}
	})
}

// NATS counts a key's time in whole seconds; a lease is as long as was said.
func TestLeaseLastsFractionsOfASecond(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		if !network.Replaced() {
			t.Skip("a margin of 100 ms needs fake time")
		}
		r := newResolvers(t)
		l := register(t, r.nc, r.a, "mgs", "mgs0", "2900ms")
		<-time.After(2800 * time.Millisecond)
		if f := mustLook(t, r.nc, r.b, "mgs"); f.String() != "fresh mgs0" {
			t.Errorf("100 ms before the lease ends: %s", f.raw)
		}
		ask(t, r.nc, r.b.subject("heartbeat.mgs.mgs0"), withLease(l.Lease)).ok(t)
	})
}

func TestTTLsThatAreNoneAreRefused(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		startResolve(t, n.URL(), "resolve")
		nc := natstest.Connect(t, n.URL())
		for _, ttl := range []string{
			`"500ms"`, `"0"`, `"0s"`, `"-1"`, `"-1s"`, `"1e12"`, `"999ms"`, `"3601s"`, `"1h0m1s"`, `"ten"`, `"10"`, "500", "0", "-1", "1e12", "1500", "1.5", "true", "{}", `["10s"]`,
		} {
			e := ask(t, nc, "muster.resolve.register.mgs.mgs0", `{"address":"[fd00::1]:80","ttl":`+ttl+`}`).refused(t, wire.InvalidRequest)
			if e.Details["field"] != "ttl" || !strings.Contains(e.Message, "1s to 1h") {
				t.Errorf("ttl %s: field %v, %s", ttl, e.Details["field"], e.Message)
			}
		}
		ask(t, nc, "muster.resolve.lookup.mgs", "").refused(t, wire.ServiceNotFound)
		for _, ttl := range []string{`"1s"`, `"1h"`, "null"} {
			ask(t, nc, "muster.resolve.register.mgs.mgs0", `{"address":"[fd00::1]:80","ttl":`+ttl+`}`).ok(t)
		}
		var l wire.Lease
		ask(t, nc, "muster.resolve.register.mgs.mgs0", `{"address":"[fd00::1]:80"}`).into(t, &l)
		if l.TTL != "30s" {
			t.Errorf("without a ttl it is %s", l.TTL)
		}
	})
}

// The registrant was stopped for longer than its ttl. Its late heartbeat revives nothing, whichever replica gets it,
// however late, with a request id or without.
func TestLateHeartbeatRevivesNothing(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvers(t)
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
			// Until a replica has heard that the lease could have been renewed, it tells of the backend and takes a heartbeat.
			natstest.Eventually(t, ruleLimit(2*time.Second), l.backend+" is told no longer", func() bool {
				f, err := look(r.nc, l.at, "mgs", "")
				return err == nil && f.code == "" && !strings.Contains(f.names(), l.backend)
			})
			for _, op := range []string{"heartbeat", "deregister"} {
				e := ask(t, r.nc, l.at.subject(op+".mgs."+l.backend), withLease(l.lease.Lease), l.headers...).refused(t, wire.LeaseExpired)
				if strings.Contains(e.Message, l.lease.Lease) {
					t.Error("the message holds the lease")
				}
			}
			ask(t, r.nc, l.at.subject("register.mgs."+l.backend), fmt.Sprintf(`{"address":"[fd00::1]:80","lease":%q}`, l.lease.Lease)).refused(t, wire.LeaseExpired)
		}
		for _, at := range []*replica{r.a, r.b} {
			if f := mustLook(t, r.nc, at, "mgs"); !f.still("fresh -") {
				t.Errorf("%s: %s", at.name, f.raw)
			}
		}
		if again := register(t, r.nc, r.b, "mgs", all[0].backend, "1h"); again.Lease == all[0].lease.Lease {
			t.Error("the old lease was given again")
		}
		becomes(t, r.nc, r.a, "mgs", "fresh "+all[0].backend, ruleLimit(time.Second))
	})
}

// A new process registers under the name of one that still holds a lease. The old one, which ends now, removes nothing.
func TestOldProcessDeregistersAfterItsSuccessorRegistered(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvers(t)
		old := register(t, r.nc, r.a, "mgs", "mgs0", "1h", "Muster-Request-Id", "old")
		successor := register(t, r.nc, r.b, "mgs", "mgs0", "1h")
		if old.Lease == successor.Lease {
			t.Fatal("both hold the same lease")
		}
		becomes(t, r.nc, r.a, "mgs", "fresh mgs0", ruleLimit(time.Second))
		w := watchLookups(t, r.nc, r.a, "mgs", 10*time.Millisecond, neverEmpty)
		for _, at := range []*replica{r.a, r.b} {
			for _, op := range []string{"deregister", "heartbeat"} {
				if e := ask(t, r.nc, at.subject(op+".mgs.mgs0"), withLease(old.Lease)).refused(t, wire.LeaseExpired); e.Details["taken"] != true {
					t.Errorf("%s is not told that another one has the name: %v", op, e)
				}
			}
		}
		if again := register(t, r.nc, r.b, "mgs", "mgs0", "1h", "Muster-Request-Id", "old"); again != old { // a retry gets its first outcome, and does nothing
			t.Errorf("a retry got %+v, the first attempt %+v", again, old)
		}
		ask(t, r.nc, r.a.subject("heartbeat.mgs.mgs0"), withLease(successor.Lease)).ok(t)
		w.stop()
		ask(t, r.nc, r.a.subject("deregister.mgs.mgs0"), withLease(successor.Lease)).ok(t)
		for _, at := range []*replica{r.a, r.b} {
			becomes(t, r.nc, at, "mgs", "fresh -", ruleLimit(time.Second))
		}
		if e := ask(t, r.nc, r.b.subject("deregister.mgs.mgs0"), withLease(successor.Lease)).refused(t, wire.LeaseExpired); e.Details["taken"] != false {
			t.Errorf("nobody has the name, and yet: %v", e)
		}
	})
}

// An equal definition changes nothing, so it finds the revision of the first.
func TestDefinedTwiceAlike(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvers(t)
		copies := bucketNamed(t, r.nc, "muster_resolved")
		for service, source := range map[string]string{"leased": `{"leases":{}}`, "fixed": `{"static":{"a":"[fd00::1]:80"}}`} {
			var first, second wire.ServiceDefined
			ask(t, r.nc, r.a.subject("define."+service), source).into(t, &first)
			natstest.Eventually(t, startLimit, service+" is resolved", func() bool { _, err := copies.Get(ctx(t), service); return err == nil })
			ask(t, r.nc, r.b.subject("define."+service), source).into(t, &second)
			if first.Revision == 0 || first != second {
				t.Errorf("defined as %+v, and then as %+v", first, second)
			}
		}
	})
}

// What remove leaves is nothing: not for the next remove, not for a lease of before.
func TestRemoveService(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvers(t)
		l := register(t, r.nc, r.a, "mgs", "mgs0", "1h")
		becomes(t, r.nc, r.b, "mgs", "fresh mgs0", ruleLimit(time.Second))
		ask(t, r.nc, r.b.subject("remove.mgs"), "").ok(t)
		ask(t, r.nc, r.a.subject("heartbeat.mgs.mgs0"), withLease(l.Lease)).refused(t, wire.LeaseExpired)
		for _, at := range []*replica{r.a, r.b} {
			becomes(t, r.nc, at, "mgs", string(wire.ServiceNotFound), ruleLimit(time.Second))
			ask(t, r.nc, at.subject("remove.mgs"), "").refused(t, wire.ServiceNotFound)
		}
		ask(t, r.nc, r.a.subject("define.mgs"), `{"static":{"a":"[fd00::1]:80"}}`).ok(t)
		for _, at := range []*replica{r.a, r.b} {
			becomes(t, r.nc, at, "mgs", "fresh a", ruleLimit(time.Second))
		}
		ask(t, r.nc, r.a.subject("register.mgs.mgs0"), `{"address":"[fd00::1]:80"}`).refused(t, wire.InvalidRequest)
		ask(t, r.nc, r.a.subject("remove.mgs"), "").ok(t)
		natstest.Eventually(t, startLimit, "its copy is gone", func() bool {
			_, err := bucketNamed(t, r.nc, "muster_resolved").Get(ctx(t), "mgs")
			return err != nil
		})
		register(t, r.nc, r.b, "mgs", "mgs0", "1h")
		becomes(t, r.nc, r.a, "mgs", "fresh mgs0", ruleLimit(time.Second))
	})
}

// A remove races two registrations. Each registrant either learns from its next heartbeat that its
// lease is gone, or is listed by both replicas. Once the survivors deregister, the service is empty.
func TestRemoveRacesRegister(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvers(t)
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
			var answers []answer
			if i == 0 {
				for _, q := range requests {
					answers = append(answers, ask(t, r.nc, q.subject, q.body))
				}
			} else {
				answers = together(t, r.nc, len(requests), func(j int) request { return requests[j] })
			}
			answers[1].ok(t)
			var left []string
			leases := map[string]string{}
			for _, j := range []int{0, 2} {
				var l wire.Lease
				answers[j].into(t, &l)
				backend := fmt.Sprintf("b%d", j)
				if a := ask(t, r.nc, r.a.subject("heartbeat."+service+"."+backend), withLease(l.Lease)); a.failure != nil {
					a.refused(t, wire.LeaseExpired)
					continue
				}
				left, leases[backend] = append(left, backend), l.Lease
			}
			if i == 0 && !slices.Equal(left, []string{"b2"}) {
				t.Fatalf("leases %v survive, want only the one registered after the remove", left)
			}
			for _, at := range []*replica{r.a, r.b} {
				if len(left) > 0 {
					becomes(t, r.nc, at, service, "fresh "+strings.Join(left, " "), ruleLimit(time.Second))
					continue
				}
				natstest.Eventually(t, ruleLimit(time.Second), service+" has no backend at "+at.name, func() bool {
					f, err := look(r.nc, at, service, "")
					return err == nil && (f.code == wire.ServiceNotFound || f.String() == "fresh -")
				})
			}
			if len(left) == 0 {
				continue
			}
			for backend, lease := range leases {
				ask(t, r.nc, r.a.subject("deregister."+service+"."+backend), withLease(lease)).ok(t)
			}
			for _, at := range []*replica{r.a, r.b} {
				becomes(t, r.nc, at, service, "fresh -", ruleLimit(time.Second))
			}
		}
	})
}
