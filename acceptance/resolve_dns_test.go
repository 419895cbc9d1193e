package acceptance

import (
	"strings"
	"testing"
	"time"

	"muster/functions/resolve/dns/dnstest"
	"muster/runtime/natstest"
	"muster/wire"
)

// The resolver handles old servers, servers of a single zone, and faulty zones. It repeats no query
// within a second.
func TestDNS_OldServersAndFaultyZones(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newResolvePair(t)
		srv := func(service string) string { return "_" + service + "._tcp.rack.internal" }
		old := dnstest.Start(t)
		old.All(dnstest.WithoutEDNS(dnstest.Code("FORMERR"), dnstest.RecordsAndGlue(
			[]string{srv("old") + ". 1 IN SRV 0 0 80 mgs0.rack.internal."},
			[]string{"mgs0.rack.internal. 1 IN AAAA fd00::1", "mgs0.rack.internal. 1 IN A 10.0.0.1"})))
		alias := dnstest.Start(t)
		alias.Zone("mgs.dc.internal. 1 IN SRV 0 0 80 mgs0.rack.internal.", "mgs0.rack.internal. 1 IN A 10.0.0.1")
		alias.Script(srv("alias"), "SRV", dnstest.Records(srv("alias")+". 1 IN CNAME mgs.dc.internal."))
		wrong := dnstest.Start(t)
		wrong.Zone(srv("wrong")+". 1 IN SRV 0 0 80 mgs0.rack.internal.", "mgs0.rack.internal. 1 IN A 0.0.0.0")
		for service, server := range map[string]*dnstest.Server{"old": old, "alias": alias, "wrong": wrong} {
			defineDNS(t, r.nc, r.a.subject, service, server)
		}
		for service, backends := range map[string]int{"old": 2, "alias": 1} {
			natstest.Eventually(t, startLimit, service+" is resolved", func() bool {
				f, err := tryLookup(r.nc, r.b, service, "")
				return err == nil && f.Status == wire.StatusFresh && f.Complete && len(f.Backends) == backends
			})
		}
		natstest.Eventually(t, startLimit, "an unusable address is reported, and is not a backend", func() bool {
			f, err := tryLookup(r.nc, r.b, "wrong", "")
			if err == nil && f.code == "" {
				t.Fatalf("%s", f.raw)
			}
			return err == nil && f.code == wire.NotResolvedYet && strings.Contains(f.raw, "no client can use 0.0.0.0")
		})
		began := old.Count(srv("old"), "SRV")
		natstest.Eventually(t, startLimit, "the old server is queried again", func() bool { return old.Count(srv("old"), "SRV") > began+2 })
		if f := mustLookup(t, r.nc, r.a, "old"); f.Status != wire.StatusFresh || time.Duration(f.AgeMS)*time.Millisecond > promisedLimit(5*time.Second) {
			t.Errorf("%s", f.raw)
		}
		for name, server := range map[string]*dnstest.Server{"old": old, "alias": alias, "wrong": wrong} {
			if most, asked, qtype := server.Busiest(); most != 1 {
				t.Errorf("%s: %d queries within a second for %s %s", name, most, asked, qtype)
			}
		}
	})
}
