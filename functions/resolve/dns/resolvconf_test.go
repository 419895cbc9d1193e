package dns

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	mdns "github.com/miekg/dns"
)

func resolvConf(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestSearchNamesMatchTheSystemResolver(t *testing.T) {
	t.Parallel()
	const pod = "nameserver 192.0.2.1\nsearch apps.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
	for _, c := range []struct{ conf, name, want string }{
		{"nameserver 192.0.2.1\nsearch rack.internal\n", "_mgs._tcp", "_mgs._tcp. _mgs._tcp.rack.internal."},
		{"nameserver 192.0.2.1\nsearch rack.internal\n", "mgs", "mgs.rack.internal. mgs."},
		{"nameserver 192.0.2.1\ndomain Rack.Internal.\n", "MGS", "mgs.rack.internal. mgs."},
		{"nameserver 192.0.2.1\nsearch rack.internal\n", "_mgs._tcp.", "_mgs._tcp."},
		{"nameserver 192.0.2.1\nsearch .\n", "_mgs._tcp", "_mgs._tcp."},
		{"nameserver 192.0.2.1\n", "_mgs._tcp", "_mgs._tcp."},
		{pod, "_http._tcp.web", "_http._tcp.web.apps.svc.cluster.local. _http._tcp.web.svc.cluster.local. _http._tcp.web.cluster.local. _http._tcp.web."},
		{pod, "_http._tcp.web.apps.svc.cluster.local.", "_http._tcp.web.apps.svc.cluster.local."},
		{pod, strings.Repeat("a23456789.", 24) + "_tcp", strings.Repeat("a23456789.", 24) + "_tcp."}, // a search domain would make the name too long
	} {
		if got := strings.Join(readResolvConf(resolvConf(t, c.conf)).searchNames(c.name), " "); got != c.want {
			t.Errorf("%q: %s expands to %s, want %s", c.conf, c.name, got, c.want)
		}
	}
}

func TestShortNameIsResolvedWithTheSearchList(t *testing.T) {
	t.Parallel()
	const conf = "nameserver 192.0.2.1\nsearch a.internal b.internal\noptions ndots:3\n"
	for name, c := range map[string]struct {
		refused string // the server fails for this one
		has     string
		servers []string
		outcome Outcome
		reason  string
		asked   int
	}{
		"in the second domain":                   {has: "_mgs._tcp.b.internal.", outcome: Answer, asked: 2},
		"as it is":                               {has: "_mgs._tcp.", outcome: Answer, asked: 3},
		"behind a domain that fails":             {has: "_mgs._tcp.b.internal.", refused: "_mgs._tcp.a.internal.", outcome: Answer, asked: 2},
		"nowhere":                                {outcome: Absent, reason: "NXDOMAIN, for each of _mgs._tcp.a.internal. _mgs._tcp.b.internal. _mgs._tcp.", asked: 3},
		"nowhere, and one query fails":           {refused: "_mgs._tcp.a.internal.", outcome: Failure, reason: "REFUSED from 192.0.2.1:53", asked: 3},
		"other servers have absolute names only": {has: "_mgs._tcp.b.internal.", servers: []string{"one"}, outcome: Absent, reason: "NXDOMAIN", asked: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file := resolvConf(t, conf)
			synctest.Test(t, func(t *testing.T) {
				client, f := newFake(func(_, _ string, query *mdns.Msg) *mdns.Msg {
					switch q := query.Question[0]; {
					case q.Name == c.refused:
						return fail(query, mdns.RcodeRefused)
					case q.Qtype == mdns.TypeSRV && q.Name != c.has:
						return fail(query, mdns.RcodeNameError)
					}
					return zone(query, c.has+" 3 IN SRV 0 0 80 t.x.", "t.x. 3 IN A 192.0.2.9")
				})
				client.resolvConf = file
				r := client.Ask(t.Context(), "_mgs._tcp", c.servers)
				if r.Outcome != c.outcome || r.Reason != c.reason {
					t.Errorf("%v, %q; want %v, %q", r.Outcome, r.Reason, c.outcome, c.reason)
				}
				asked := 0
				for _, s := range f.queries {
					if s.key.qtype == mdns.TypeSRV {
						asked++
					}
				}
				if asked != c.asked {
					t.Errorf("%d names were queried, want %d", asked, c.asked)
				}
			})
		})
	}
}
