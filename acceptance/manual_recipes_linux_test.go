package acceptance

// These tests run HAProxy, nginx and unbound with the recipes in docs/services.md.

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// generousCheckTimeout is a check timeout that a healthy app meets even on an overloaded machine.
const generousCheckTimeout = 30 * time.Second

// addHTTPBackend starts a server that answers with its name, and registers it.
func (f *dnsFleet) addHTTPBackend(name string) (address string, remove func()) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name) }))
	f.t.Cleanup(server.Close)
	address = server.Listener.Addr().String()
	return address, f.addBackend(name, address)
}

func (h *webHive) backendAddress() string { return fmt.Sprint(h.address, ":", h.fleet.port) }

func TestRecipes_HAProxyUsesBackendsOfWeightZero(t *testing.T) {
	tier.Needs(t, "haproxy")
	t.Parallel()
	f := startDNSFleet(t, 0)
	lb := startHAProxy(t, f.dns) // before the service exists
	f.addHTTPBackend("w1")
	f.addHTTPBackend("w2")
	lb.waitAnswers("w1", "w2")
	for _, b := range mustLookup(t, f.nc, nil, "web").Backends {
		if b.Weight != 0 {
			t.Errorf("backend %s has weight %d, but this test needs 0", b.Name, b.Weight)
		}
	}
}

func TestRecipes_HAProxyKeepsFortyBackends(t *testing.T) {
	tier.Needs(t, "haproxy")
	t.Parallel()
	f := startDNSFleet(t, 0)
	var names, addresses []string
	for i := range 40 {
		name := fmt.Sprint("backend-", i)
		address, _ := f.addHTTPBackend(name)
		names, addresses = append(names, name), append(addresses, address)
	}
	slices.Sort(addresses)
	lb := startHAProxy(t, f.dns)
	lb.waitServers(addresses...)
	if !nameserver(f.dns).query(t, "udp", "_web._tcp.muster.", dns.TypeSRV, true).Truncated {
		t.Fatal("the answer fits into UDP, but this test needs a larger one")
	}
	before := lb.dnsAnswers()
	natstest.Eventually(t, clientLimit, "HAProxy receives ten more answers", func() bool {
		if got := lb.servers(); !slices.Equal(got, addresses) {
			t.Fatalf("HAProxy has %d of 40 servers: %v", len(got), got)
		}
		return lb.dnsAnswers() >= before+10
	})
	lb.waitAnswers(names...)
	if strings.Contains(lb.process.err.String(), "going DOWN") {
		t.Error("HAProxy logged that a server went down")
	}
}

func TestRecipes_HAProxySurvivesReplicaRestart(t *testing.T) {
	tier.Needs(t, "haproxy")
	t.Parallel()
	f := startDNSFleet(t, 0)
	f.addHTTPBackend("w1")
	_, removeW2 := f.addHTTPBackend("w2")
	lb := startHAProxy(t, f.dns)
	lb.waitAnswers("w1", "w2")
	stopLoad := lb.startLoad()
	f.replica.signal(syscall.SIGKILL)
	<-f.replica.exited
	f.startReplica()
	f.addHTTPBackend("w3")
	removeW2()
	lb.waitAnswers("w1", "w3")
	stopLoad()
}

func TestRecipes_HAProxyLosesNoRequestWhenAgentStops(t *testing.T) {
	tier.Needs(t, "haproxy")
	t.Parallel()
	f := startDNSFleet(t, 2)
	f.deploy(generousCheckTimeout)
	lb := startHAProxy(t, f.dns)
	lb.waitAnswers("v1 h1", "v1 h2")
	stopLoad := lb.startLoadWithoutRetries()
	f.stopAgent(f.hives[0])
	lb.waitServers(f.hives[1].backendAddress())
	lb.waitAnswers("v1 h2")
	stopLoad()
}

func TestRecipes_HAProxyLosesNoRequestWhenRegisterStops(t *testing.T) {
	tier.Needs(t, "haproxy")
	t.Parallel()
	f := startDNSFleet(t, 0)
	staying, _ := f.addHTTPBackend("w1")
	address := fmt.Sprint("127.0.0.1:", f.port)
	leaving := launch(t, "register", "web", "w2", "--nats", f.url, "--address", address, "--check-http", "http://"+address,
		"--", "env", "VERSION=v1", "MUSTER_HIVE=w2", fmt.Sprint("PORT=", f.port), f.app)
	lb := startHAProxy(t, f.dns)
	lb.waitAnswers("w1", "v1 w2")
	stopLoad := lb.startLoadWithoutRetries()
	leaving.signal(syscall.SIGTERM)
	leaving.waitExit(clientLimit)
	lb.waitServers(staying)
	lb.waitAnswers("w1")
	stopLoad()
}

// The recipe has no health checks of its own, so only Muster can take the backend out.
func TestRecipes_HAProxyDropsHungBackend(t *testing.T) {
	tier.Needs(t, "haproxy")
	t.Parallel()
	f := startDNSFleet(t, 2)
	f.deploy(webCheckTimeout)
	lb := startHAProxy(t, f.dns)
	lb.waitAnswers("v1 h1", "v1 h2")

	hung := f.hives[0]
	before, marker := hung.apps(), filepath.Join(hung.store, "agents", "web", "hang")
	if err := os.WriteFile(marker, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	lb.waitServers(f.hives[1].backendAddress())
	lb.waitAnswers("v1 h2")
	natstest.Eventually(t, clientLimit, "the hive restarts the hung app", func() bool {
		for pid := range hung.apps() {
			if _, old := before[pid]; !old {
				return true
			}
		}
		return false
	})

	if err := os.Remove(marker); err != nil {
		t.Fatal(err)
	}
	lb.waitAnswers("v1 h1", "v1 h2")
}

func TestRecipes_HAProxyLosesNoRequestInRollout(t *testing.T) {
	tier.Needs(t, "haproxy")
	t.Parallel()
	f := startDNSFleet(t, 3)
	f.deploy(generousCheckTimeout)
	lb := startHAProxy(t, f.dns)
	lb.waitAnswers("v1 h1", "v1 h2", "v1 h3")
	stopLoad := lb.startLoadWithoutRetries()
	f.request("rollout.start.v2", fmt.Sprintf(`{"all":true,"agents":{"web":%s},"steps":["1","100%%"],"healthy_for":"1s","deadline":"2m"}`,
		f.webAgent("v2", generousCheckTimeout))).mustSucceed(t)
	if s := f.waitRollout("v2"); s.State != wire.RolloutDone || s.Done != 3 {
		t.Fatalf("the rollout should succeed on three hives: %+v", s)
	}
	lb.waitAnswers("v2 h1", "v2 h2", "v2 h3")
	stopLoad()
	for _, h := range f.hives {
		h.waitServing("v2")
	}
}

func TestRecipes_NginxFollowsBackends(t *testing.T) {
	tier.Needs(t, "nginx")
	t.Parallel()
	f := startDNSFleet(t, 2)
	lb := startNginx(t, f.dns, f.port) // before the service exists
	f.deploy(generousCheckTimeout)
	lb.waitAnswers("v1 h1", "v1 h2")

	logged := len(lb.process.err.String())
	stopLoad := lb.startLoad()
	f.stopAgent(f.hives[0])
	lb.waitAnswers("v1 h2")
	f.request("declare.set.h1.web", f.webAgent("v2", generousCheckTimeout)).mustSucceed(t)
	lb.waitAnswers("v2 h1", "v1 h2")
	stopLoad()
	// nginx tries the next address when one fails, so only its log shows a missing drain.
	if log := lb.process.err.String()[logged:]; strings.Contains(log, "upstream") {
		t.Errorf("nginx failed to reach a backend:\n%s", tail(log, 1<<10))
	}
}

func TestRecipes_UnboundFollowsBackends(t *testing.T) {
	tier.Needs(t, "unbound")
	t.Parallel()
	f := startDNSFleet(t, 0)
	removeW1 := f.addBackend("w1", "127.0.0.11:8080")
	nameserver(f.dns).waitAnswer(t, "web.muster.", "NOERROR 1")
	resolver := startUnbound(t, f.dns)
	// resolves waits until the data of the answer's records is want, in any order.
	resolves := func(network, name string, kind uint16, want ...string) {
		t.Helper()
		want = slices.Sorted(slices.Values(want))
		natstest.Eventually(t, clientLimit, fmt.Sprintf("unbound resolves %s to %q", name, want), func() bool {
			var got []string
			for _, rr := range resolver.query(t, network, name, kind, true).Answer {
				got = append(got, strings.TrimPrefix(rr.String(), rr.Header().String()))
			}
			slices.Sort(got)
			return slices.Equal(got, want)
		})
	}
	resolves("udp", "web.muster.", dns.TypeA, "127.0.0.11")
	resolves("udp", "_web._tcp.muster.", dns.TypeSRV, "0 1 8080 w1.web.muster.")
	resolves("udp", "w1.web.muster.", dns.TypeA, "127.0.0.11")

	// Forty SRV records make unbound fall back to TCP.
	removeW1()
	var records []string
	for i := range 40 {
		f.addBackend(fmt.Sprint("backend-", i), fmt.Sprint("127.0.0.12:", 8000+i))
		records = append(records, fmt.Sprintf("0 1 %d backend-%d.web.muster.", 8000+i, i))
	}
	resolves("udp", "web.muster.", dns.TypeA, "127.0.0.12")
	resolves("tcp", "_web._tcp.muster.", dns.TypeSRV, records...)
	resolver.waitAnswer(t, "w1.web.muster.", "NXDOMAIN 0")
}
