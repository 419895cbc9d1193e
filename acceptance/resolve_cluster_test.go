package acceptance

import (
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/functions/resolve/dns/dnstest"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// Two replicas run on three servers, and the server that leads the streams dies.
func TestResolveOnThreeNodes(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	nc := natstest.Connect(t, c.URL(), nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond))
	a, b := startResolve(t, c.URL(), "resolveA"), startResolve(t, c.URL(), "resolveB")
	r := &resolvePair{t: t, nc: nc, a: a, b: b}
	s := dnstest.Start(t)
	r.defineServices(s)
	stop := r.watchExpected()
	dead := c.StreamLeader("KV_muster_backends")
	dead.Stop()
	r.waitExpected(2 * startLimit)
	var l wire.Lease
	natstest.Eventually(t, recoveryLimit, "a backend is registered, and seen", func() bool { // leaders and mirrors may take longer than its ttl
		a, err := tryRequest(nc, 2*time.Second, r.a.subject("register.late.x"), `{"address":"[fd00::1]:80","ttl":"5s"}`)
		if err != nil || a.failure != nil {
			return false
		}
		a.mustDecode(t, &l)
		f, err := tryLookup(nc, r.b, "late", "")
		return err == nil && f.String() == "fresh x"
	})
	natstest.Eventually(t, recoveryLimit, "the lease is renewed", func() bool {
		got, err := tryRequest(nc, 2*time.Second, r.b.subject("heartbeat.late.x"), leaseBody(l.Lease))
		return err == nil && (got.failure == nil || got.failure.Code == wire.LeaseExpired)
	})
	waitLookup(t, nc, r.a, "late", "fresh -", startLimit)
	dead.Up()
	c.WaitReady()
	r.waitExpected(startLimit)
	stop()
	if n, name, _ := s.Busiest(); n > 1 {
		t.Errorf("%d queries within a second for %s", n, name)
	}
}

// The resolver is frozen for longer than its term. When it resumes, it must not query DNS beside
// its successor.
func TestOneQueryASecond_FrozenLeader(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	n := natstest.Start(t)
	s := dnstest.Start(t)
	s.Zone(zone("zero", 0, 2)...)
	asksAgain := func(times int) {
		t.Helper()
		asked := func() int { return s.Count("_zero._tcp.rack.internal.", "SRV") }
		before := asked()
		natstest.Eventually(t, recoveryLimit, "DNS is queried", func() bool { return asked() >= before+times })
	}
	frozen := serveProcess(t, n.URL(), "resolve")
	defineDNS(t, natstest.Connect(t, n.URL()), plainSubject, "zero", s)
	asksAgain(2)
	frozen.freeze()
	waitLeader(t, nil, serveProcess(t, n.URL(), "resolve"))
	asksAgain(2)
	frozen.signal(syscall.SIGCONT)
	asksAgain(3)
	if most, name, qtype := s.Busiest(); most > 1 {
		t.Errorf("%d queries within a second for %s %s", most, name, qtype)
	}
}
