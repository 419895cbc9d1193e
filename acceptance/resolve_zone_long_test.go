package acceptance

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"muster/internal/testing/tier"
	"muster/runtime/lease"
	"muster/runtime/natstest"
)

// The backends renew their leases as real programs do, for long enough that the replica rereads its
// buckets.
func TestZone_FiveThousandBackends(t *testing.T) {
	tier.Full(t)
	const n = 5000
	url := natstest.Start(t).URL()
	p := serveProcess(t, url, "resolve", "--dns", "127.0.0.1:0")
	s, nc := p.nameserver(), natstest.Connect(t, url)
	cpu := func() string {
		_, metrics := p.get("/metrics")
		_, rest, _ := strings.Cut(metrics, "\nprocess_cpu_seconds_total ")
		seconds, _, _ := strings.Cut(rest, "\n")
		return seconds
	}
	begun := time.Now()
	for i := range n {
		k := lease.Register(nc, fmt.Sprint("w", i), lease.Options{Log: slog.New(slog.DiscardHandler)})
		t.Cleanup(k.Leave)
		k.Set(lease.Backend{Service: "web", Address: fmt.Sprintf("10.0.%d.%d:80", i/256, i%256)}, true)
		<-time.After(time.Until(begun.Add(time.Duration(i) * time.Millisecond)))
	}
	all := func() bool {
		<-time.After(time.Second)
		m := s.query(t, "tcp", "web.muster.", dns.TypeSRV, true)
		return len(m.Answer) > 1500 && !m.Truncated && strings.Contains(m.IsEdns0().String(), "of 5000 records")
	}
	natstest.Eventually(t, 2*startLimit, "all have registered", all)
	t.Logf("registered after %v, with %s s of the replica's CPU", time.Since(begun), cpu())
	for i := range 25 {
		if !all() {
			t.Fatalf("some are gone after %d s", i)
		}
	}
	t.Logf("%s s of CPU after %v", cpu(), time.Since(begun))
	seen := map[string]bool{}
	natstest.Eventually(t, startLimit, "each is in some answer", func() bool {
		for _, rr := range s.query(t, "tcp", "web.muster.", dns.TypeSRV, false).Answer {
			seen[rr.(*dns.SRV).Target] = true
		}
		return len(seen) == n
	})
	if f := mustLookup(t, nc, nil, "web"); len(f.Backends) != n {
		t.Errorf("lookup has %d", len(f.Backends))
	}
}
