package zone

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"pgregory.net/rapid"

	"muster/functions/resolve/machine"
	"muster/internal/testing/property"
	"muster/wire"
)

var now = time.Unix(1e9, 0)

// static returns the lookup result of a service whose backends are given as name=address. A non-nil
// staleErr makes the answer stale.
func static(service string, staleErr error, backends ...string) Found {
	addresses := map[string]string{}
	for _, b := range backends {
		name, address, _ := strings.Cut(b, "=")
		addresses[name] = address
	}
	r := &machine.Record{}
	r.Define(&wire.Source{Static: addresses}, now)
	a, err := machine.Evaluate(machine.Snapshot{Service: service, Record: &machine.Item[*machine.Record]{Value: r}}, machine.Staleness{Why: staleErr, Since: now}, now)
	return Found{service, a, err}
}

func zoneOf(services ...Found) *zone {
	return &zone{origin: "muster.", source: func(name string, _ time.Time) []Found {
		return slices.DeleteFunc(slices.Clone(services), func(f Found) bool { return !strings.EqualFold(f.Service, name) })
	}}
}

func sample() *zone {
	away := errors.New("away")
	soon := static("soon", nil, "a=10.0.0.1:1")
	soon.Answer.Backends[0].ExpiresAt = new(now.Add(2900 * time.Millisecond))
	return zoneOf(
		static("web", nil, "w1=10.0.0.5:80", "w2=[fd00::1]:81", "w3=host.example:82"), static("WEB", nil), static("none", nil), soon,
		static("odd", nil, "a-=10.0.0.5:1", "B=10.0.0.5:2", "b=10.0.0.5:3", strings.Repeat("c", 64)+"=[::ffff:10.0.0.5]:4"),
		static("twin", nil, "a=10.0.0.1:1"), static("Twin", nil, "a=10.0.0.2:1"), static("up", nil), static("Up", nil, "A=10.0.0.2:1"),
		static("old", away, "a=10.0.0.1:1"), static("gone", away), static("host", away, "a=db.example:1"), static("hand", nil, "a=nonsense"),
		Found{Service: "broken", Err: wire.Errorf(wire.CorruptRecord, "unreadable")},
	)
}

// formatReply formats a reply as its code, the TTL and data of each record, and any extended
// errors.
func formatReply(m *dns.Msg) string {
	parts := []string{dns.RcodeToString[m.Rcode]}
	for _, rr := range slices.Concat(m.Answer, m.Ns, m.Extra) {
		switch rr := rr.(type) {
		case *dns.SOA:
			parts = append(parts, fmt.Sprint("SOA ", rr.Minttl))
		case *dns.OPT:
			for _, o := range rr.Option {
				parts = append(parts, fmt.Sprint("EDE ", o.(*dns.EDNS0_EDE).InfoCode, " ", o.(*dns.EDNS0_EDE).ExtraText))
			}
		default:
			parts = append(parts, fmt.Sprint(rr.Header().Ttl, "s ", strings.TrimPrefix(rr.String(), rr.Header().String())))
		}
	}
	return strings.Join(parts, ", ")
}

func TestReply(t *testing.T) {
	const (
		web     = "NOERROR, 5s 0 1 80 w1.web.muster., 5s 0 1 81 w2.web.muster., 5s 0 1 82 host.example., 5s 10.0.0.5, 5s fd00::1"
		empty   = "NOERROR, SOA 1"
		unknown = "NXDOMAIN, SOA 1"
		byAddr  = " 0a000005.addr.muster., "
	)
	z := sample()
	for question, want := range map[string]string{
		"SRV web.muster.":         web,
		"SRV _wEb._TCP.Muster.":   web,
		"A _web._tcp.muster.":     "NOERROR, 5s 10.0.0.5",
		"AAAA web.muster.":        "NOERROR, 5s fd00::1",
		"A W1.web.muster.":        "NOERROR, 5s 10.0.0.5",
		"AAAA w1.web.muster.":     empty,
		"A w3.web.muster.":        empty,
		"TXT web.muster.":         empty,
		"SRV none.muster.":        empty,
		"A _tcp.muster.":          empty,
		"A addr.muster.":          empty,
		"SOA muster.":             empty,
		"A w4.web.muster.":        unknown,
		"A x.w1.web.muster.":      unknown,
		"SRV _web._udp.muster.":   unknown,
		"A nosuch.muster.":        unknown,
		"A 0a0000.addr.muster.":   unknown,
		"A 0A000005.addr.muster.": "NOERROR, 5s 10.0.0.5",
		"SRV odd.muster.":         "NOERROR, 5s 0 1 2" + byAddr + "5s 0 1 1" + byAddr + "5s 0 1 3" + byAddr + "5s 0 1 4" + byAddr + "5s 10.0.0.5",
		"A odd.muster.":           "NOERROR, 5s 10.0.0.5",
		"A b.odd.muster.":         "SERVFAIL, EDE 0 backends of service odd differ only in letter case, which DNS ignores",
		"A twin.muster.":          "SERVFAIL, EDE 0 services twin and Twin differ only in letter case, which DNS ignores",
		"A a.up.muster.":          "NOERROR, 5s 10.0.0.2",
		"A soon.muster.":          "NOERROR, 2s 10.0.0.1",
		"A old.muster.":           "NOERROR, 0s 10.0.0.1, EDE 3 away",
		"AAAA old.muster.":        "NOERROR, SOA 0, EDE 3 away",
		"A b.old.muster.":         "SERVFAIL, EDE 0 service old has no such backend, but its backend list may be out of date: away",
		"A gone.muster.":          "SERVFAIL, EDE 0 service gone had no backends when last observed, but may have some now: away",
		"SRV host.muster.":        "NOERROR, 0s 0 1 1 db.example., EDE 3 away",
		"A host.muster.":          "SERVFAIL, EDE 0 service host has no known address, but its backend list may be out of date: away",
		"AAAA a.host.muster.":     "SERVFAIL, EDE 0 this backend of service host had a host name when last observed, but may have an address now: away",
		"A hand.muster.":          "SERVFAIL, EDE 0 service hand has no backend with a valid address",
		"A broken.muster.":        "SERVFAIL, EDE 0 unreadable",
		"A web.example.":          "REFUSED",
		"A webmuster.":            "REFUSED",
		`A web\.muster.`:          "REFUSED",
		"AXFR muster.":            "REFUSED",
	} {
		kind, name, _ := strings.Cut(question, " ")
		if m, _ := z.reply(new(dns.Msg).SetQuestion(name, dns.StringToType[kind]).SetEdns0(1232, false), false, 0, now); formatReply(m) != want {
			t.Errorf("%s:\n got %s\nwant %s", question, formatReply(m), want)
		}
	}
}

// A reply fits its size limit, uses the available space, and is marked if records are omitted.
func TestReply_Fits(t *testing.T) {
	zones := map[[2]int]*zone{}
	property.Check(t, func(t *rapid.T) {
		n, long := rapid.SampledFrom([]int{1, 5, 12, 29, 30, 31, 74, 700, 5000}).Draw(t, "backends"), rapid.SampledFrom([]int{1, 63}).Draw(t, "length")
		service := strings.Repeat("s", long)
		if zones[[2]int{n, long}] == nil {
			var backends []string
			for i := range n {
				backends = append(backends, fmt.Sprintf("%0*d=10.0.%d.%d:80", long, i, i/256, i%256))
			}
			zones[[2]int{n, long}] = zoneOf(static(service, errors.New(strings.Repeat("why ", long)), backends...))
		}
		q := new(dns.Msg).SetQuestion(service+".MUSTER.", rapid.SampledFrom([]uint16{dns.TypeA, dns.TypeSRV}).Draw(t, "type"))
		limit, edns, tcp := 512, rapid.Bool().Draw(t, "edns"), rapid.Bool().Draw(t, "tcp")
		if edns {
			size := rapid.IntRange(0, maxUDP).Draw(t, "size")
			q, limit = q.SetEdns0(uint16(size), false), max(size, limit)
		}
		if tcp {
			limit = dns.MaxMsgSize
		}
		m, _ := zones[[2]int{n, long}].reply(q, tcp, rapid.Uint32().Draw(t, "turn"), now)
		packet, err := m.Pack()
		cut := len(m.Answer) < n
		switch {
		case err != nil || len(packet) > limit || (m.IsEdns0() != nil) != edns:
			t.Fatalf("%d bytes of %d, %v, %v", len(packet), limit, m.IsEdns0(), err)
		case cut && len(packet) < limit-200:
			t.Fatalf("cut at %d bytes of %d", len(packet), limit)
		case m.Truncated != (cut && !tcp), edns && (len(m.IsEdns0().Option) == 2) != (cut && tcp):
			t.Fatalf("%d of %d, truncated %t, %v", len(m.Answer), n, m.Truncated, m.IsEdns0())
		}
	})
}

func FuzzReply(f *testing.F) {
	for _, name := range []string{"_web._tcp.muster.", "a.old.muster.", `\\.muster.`, "0a000005.addr.muster.", "."} {
		packet, err := new(dns.Msg).SetQuestion(name, dns.TypeSRV).SetEdns0(512, true).Pack()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(packet)
	}
	z := sample()
	f.Fuzz(func(t *testing.T, packet []byte) {
		var q dns.Msg
		if q.Unpack(packet) != nil {
			return
		}
		m, _ := z.reply(&q, false, 1, now)
		if out, err := m.Pack(); err != nil || len(out) > maxUDP || m.Id != q.Id {
			t.Fatalf("%d bytes, %v:\n%v", len(out), err, m)
		}
	})
}
