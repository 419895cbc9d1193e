package acceptance

import (
	"context"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"muster/functions/resolve/dns/dnstest"
	"muster/internal/network"
	"muster/runtime/natstest"
)

// nameserver is the address on which a process serves DNS.
type nameserver string

func (p *program) nameserver() nameserver {
	p.waitReady()
	return nameserver(readyLine.FindStringSubmatch(p.out.String())[3])
}

func (s nameserver) query(t testing.TB, transport, name string, kind uint16, edns bool) *dns.Msg {
	t.Helper()
	q := new(dns.Msg).SetQuestion(name, kind)
	if edns {
		q.SetEdns0(1232, false)
	}
	conn, err := network.Dial(t.Context(), transport, string(s))
	if err != nil {
		t.Fatalf("ask for %s: %v", name, err)
	}
	defer conn.Close()
	m, _, err := (&dns.Client{Timeout: startLimit}).ExchangeWithConn(q, &dns.Conn{Conn: conn})
	if err != nil {
		t.Fatalf("ask for %s: %v", name, err)
	}
	return m
}

// dig returns the response code for a name, the number of records, and the extended errors.
func (s nameserver) dig(t testing.TB, name string) string {
	t.Helper()
	m := s.query(t, "udp", name, dns.TypeSRV, true)
	summary := fmt.Sprint(dns.RcodeToString[m.Rcode], " ", len(m.Answer))
	for _, o := range m.IsEdns0().Option {
		summary += " " + dns.ExtendedErrorCodeToString[o.(*dns.EDNS0_EDE).InfoCode]
	}
	return summary
}

func (s nameserver) waitAnswer(t testing.TB, name, want string) {
	t.Helper()
	natstest.Eventually(t, startLimit, name+" is "+want, func() bool { return s.dig(t, name) == want })
}

func TestZone_MatchesLookup(t *testing.T) {
	// Go's resolver creates a global channel on first use, which must not belong to a bubble.
	offline := net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }}
	_, _, _ = offline.LookupSRV(t.Context(), "", "", "svc.example.")
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		p := serveProcess(t, url, "resolve", "--dns", "127.0.0.1:0", "--zone", "Svc.Example")
		s, nc := p.nameserver(), natstest.Connect(t, url)
		s.waitAnswer(t, "web.svc.example.", "NXDOMAIN 0")
		s.waitAnswer(t, "web.muster.", "REFUSED 0")
		capital := register(t, nc, nil, "Web", "w1", "1h")
		s.waitAnswer(t, "web.svc.example.", "NOERROR 1")
		for i := range 60 {
			register(t, nc, nil, "web", fmt.Sprint("w", i), "1h")
		}
		s.waitAnswer(t, "web.svc.example.", "SERVFAIL 0 Other")
		mustRequest(t, nc, "muster.resolve.deregister.Web.w1", leaseBody(capital.Lease)).mustSucceed(t)

		resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, transport, _ string) (net.Conn, error) {
			return network.Dial(ctx, transport, string(s))
		}}
		var all []*net.SRV
		natstest.Eventually(t, startLimit, "Go's resolver finds all, which takes TCP", func() bool {
			_, all, _ = resolver.LookupSRV(t.Context(), "web", "tcp", "svc.example.")
			return len(all) == 60 && len(s.query(t, "udp", all[0].Target, dns.TypeAAAA, false).Answer) == 1
		})
		natstest.Eventually(t, startLimit, "a client without EDNS gets a truncated answer", func() bool {
			m := s.query(t, "udp", "web.svc.example.", dns.TypeSRV, false)
			return m.Truncated && m.IsEdns0() == nil
		})
		if _, metrics := p.get("/metrics"); !strings.Contains(metrics, `muster_dns_answers_total{outcome="refused"} 1`) {
			t.Error("the refusal is not counted")
		}
		for want, args := range map[string][]string{
			"requires the function resolve": {"declare", "--dns", "127.0.0.1:0"}, "must be a DNS name": {"--zone", "a..b"}, "listen for DNS": {"--dns", string(s)},
		} {
			launch(t, append([]string{"serve", "--nats", url}, args...)...).err.waitText(t, want)
		}
		p.signal(syscall.SIGTERM)
		if code := p.waitExit(startLimit); code != 0 {
			t.Errorf("exit %d", code)
		}
	})
}

// NATS is stopped for much longer than a lease lasts.
func TestZone_DuringANATSOutage(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		n := natstest.Start(t)
		s := serveProcess(t, n.URL(), "resolve", "--dns", "127.0.0.1:0").nameserver()
		launch(t, "register", "web", "w1", "--nats", n.URL(), "--address", "10.0.0.1:80", "--check-every", "1200ms")
		mustRequest(t, natstest.Connect(t, n.URL()), "muster.resolve.define.none", `{"leases":{}}`).mustSucceed(t)
		s.waitAnswer(t, "none.muster.", "NOERROR 0")
		s.waitAnswer(t, "web.muster.", "NOERROR 1")
		const outage = time.Minute
		n.Stop()
		stopped := time.Now()
		natstest.Eventually(t, outage+startLimit, "the answer stays stale until the end", func() bool {
			<-time.After(500 * time.Millisecond)
			got := s.dig(t, "web.muster.")
			if !strings.HasPrefix(got, "NOERROR 1") {
				t.Fatalf("after %v: %s", time.Since(stopped), got)
			}
			return got == "NOERROR 1 Stale Answer" && time.Since(stopped) > outage
		})
		for _, name := range []string{"none.muster.", "unknown.muster.", "w2.web.muster."} {
			if got := s.dig(t, name); got != "SERVFAIL 0 Other" {
				t.Errorf("%s: %s", name, got)
			}
		}
		n.Up()
		s.waitAnswer(t, "web.muster.", "NOERROR 1")
	})
}

// Consul answers with a TTL of 0, with targets named by node or by address, and with TXT records of its nodes. Kubernetes names a pod of a
// headless service by its host name or its address, and shares a weight of 100 among them.
func TestZone_OfConsulAndKubernetes(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		s, nc := serveProcess(t, url, "resolve", "--dns", "127.0.0.1:0").nameserver(), natstest.Connect(t, url)
		theirs := dnstest.Start(t)
		const consul, pods = "api.service.consul.", ".db.prod.svc.cluster.local."
		for service, z := range map[string]struct {
			name      string
			srv, glue []string
		}{
			"api": {consul, []string{consul + " 0 IN SRV 1 1 8080 node1.node.dc1.consul.", consul + " 0 IN SRV 1 1 8081 0a000002.addr.dc1.consul."}, []string{
				"node1.node.dc1.consul. 0 IN A 10.0.0.1", `node1.node.dc1.consul. 0 IN TXT "consul-network-segment="`, "0a000002.addr.dc1.consul. 0 IN A 10.0.0.2",
			}},
			"db": {"_pg._tcp" + pods, []string{"_pg._tcp" + pods + " 30 IN SRV 0 50 5432 db-0" + pods, "_pg._tcp" + pods + " 30 IN SRV 0 50 5432 10-1-0-2" + pods}, []string{
				"db-0" + pods + " 30 IN A 10.1.0.1", "10-1-0-2" + pods + " 30 IN A 10.1.0.2",
			}},
		} {
			for _, record := range z.glue {
				f := strings.Fields(record)
				theirs.Script(f[0], f[3], dnstest.Records(record))
				theirs.Script(f[0], "AAAA", dnstest.NoData(0))
			}
			theirs.Script(z.name, "SRV", dnstest.RecordsAndGlue(z.srv, z.glue))
			mustRequest(t, nc, "muster.resolve.define."+service, fmt.Sprintf(`{"dns":{"name":%q,"servers":[%q]}}`, z.name, theirs.Addr())).mustSucceed(t)
		}
		waitLookup(t, nc, nil, "api", "fresh 0a000002 node1", startLimit)
		waitLookup(t, nc, nil, "db", "fresh 10-1-0-2 db-0", startLimit)
		for name, want := range map[string]string{"api.muster.": "\t0\tIN\tSRV\t1 1 8080 node1.api.muster.", "db.muster.": "SRV\t0 50 5432 db-0.db.muster."} {
			if m := s.query(t, "udp", name, dns.TypeSRV, true); !strings.Contains(m.String(), want) {
				t.Errorf("%q is not in\n%v", want, m)
			}
		}
	})
}
