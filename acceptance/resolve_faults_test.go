//go:build faults

package acceptance

import (
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/functions/resolve/dns/dnstest"
	"muster/runtime/natstest"
	"muster/wire"
)

// Two replicas on three servers, one of which dies: that of the streams' leader.
func TestResolveOnThreeNodes(t *testing.T) {
	t.Parallel()
	c := natstest.StartCluster(t, 3)
	nc := natstest.Connect(t, c.URL(), nats.MaxReconnects(-1), nats.ReconnectWait(100*time.Millisecond))
	a, b := startResolve(t, c.URL(), "resolveA"), startResolve(t, c.URL(), "resolveB")
	r := &resolvers{t: t, nc: nc, a: a, b: b}
	s := dnstest.Start(t)
	r.three(s)
	stop := r.rightOrStale()
	dead := c.StreamLeader("KV_muster_backends")
	dead.Stop()
	r.right(2 * startLimit)
	var l wire.Lease
	natstest.Eventually(t, wholeLimit, "a backend is registered, and seen", func() bool { // leaders and mirrors may take longer than its ttl
		a, err := try(nc, 2*time.Second, r.a.subject("register.late.x"), `{"address":"[fd00::1]:80","ttl":"5s"}`)
		if err != nil || a.failure != nil {
			return false
		}
		a.into(t, &l)
		f, err := look(nc, r.b, "late", "")
		return err == nil && f.String() == "fresh x"
	})
	natstest.Eventually(t, wholeLimit, "it is renewed", func() bool {
		got, err := try(nc, 2*time.Second, r.b.subject("heartbeat.late.x"), withLease(l.Lease))
		return err == nil && (got.failure == nil || got.failure.Code == wire.LeaseExpired)
	})
	becomes(t, nc, r.a, "late", "fresh -", startLimit)
	dead.Up()
	c.WaitReady()
	r.right(startLimit)
	stop()
	if n, name, _ := s.Busiest(); n > 1 {
		t.Errorf("%d queries within a second for %s", n, name)
	}
}

// The leading replica is frozen for longer than its term. When it resumes, it must not query DNS
// beside its successor.
func TestOneQueryASecond_FrozenLeader(t *testing.T) {
	t.Parallel()
	n := natstest.Start(t)
	s := dnstest.Start(t)
	s.Zone(zone("zero", 0, 2)...)
	asksAgain := func(times int) {
		t.Helper()
		asked := func() int { return s.Count("_zero._tcp.rack.internal.", "SRV") }
		before := asked()
		natstest.Eventually(t, wholeLimit, "DNS is queried", func() bool { return asked() >= before+times })
	}
	frozen := serveProcess(t, n.URL(), "resolve")
	defineDNS(t, natstest.Connect(t, n.URL()), plainSubject, "zero", s)
	asksAgain(2)
	frozen.stop()
	holder(t, nil, serveProcess(t, n.URL(), "resolve"))
	asksAgain(2)
	frozen.signal(syscall.SIGCONT)
	asksAgain(3)
	if most, name, qtype := s.Busiest(); most > 1 {
		t.Errorf("%d queries within a second for %s %s", most, name, qtype)
	}
}
