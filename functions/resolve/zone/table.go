package zone

import (
	"encoding/hex"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"

	"muster/functions/resolve/machine"
)

const (
	maxLabel = 63
	addrs    = "addr" // the label under which each address is its own name
)

// table is the backends of a service as DNS has them. It is never changed once made.
type table struct {
	service  string
	backends []machine.Backend
	srv      []target
	v4, v6   []target            // each address once
	hosts    map[string][]target // by a backend's name in lower case
}

type target struct {
	name                   string
	ip                     netip.Addr // zero for a backend with a host name
	port, priority, weight uint16
}

func newTable(service string, backends []machine.Backend, origin string) *table {
	t := &table{service: service, backends: backends, hosts: make(map[string][]target, len(backends))}
	alike := make(map[string]int, len(backends))
	for _, b := range backends {
		alike[strings.ToLower(b.Name)]++
	}
	listed := make(map[target]bool, 2*len(backends))
	once := func(list *[]target, to target) {
		if !listed[to] {
			listed[to], *list = true, append(*list, to)
		}
	}
	for _, b := range backends {
		host, digits, _ := net.SplitHostPort(b.Address)
		port, err := strconv.ParseUint(digits, 10, 16)
		if _, ok := dns.IsDomainName(host); err != nil || !ok { // stored by hand
			continue
		}
		to, folded := target{name: dns.Fqdn(host), port: uint16(port), priority: b.Priority, weight: b.Weight}, strings.ToLower(b.Name)
		if ip, err := netip.ParseAddr(host); err == nil {
			to.ip, to.name = ip.Unmap().WithZone(""), b.Name+"."+service+"."+origin
			if !isLabel(b.Name) || !isLabel(service) || alike[folded] > 1 || strings.EqualFold(service, addrs) && addressOf(folded).IsValid() {
				to.name = hex.EncodeToString(to.ip.AsSlice()) + "." + addrs + "." + origin
			}
			if to.ip.Is4() {
				once(&t.v4, target{ip: to.ip})
			} else {
				once(&t.v6, target{ip: to.ip})
			}
		}
		once(&t.srv, to)
		t.hosts[folded] = append(t.hosts[folded], to)
	}
	defaultWeights(t.srv)
	return t
}

// defaultWeights sets weight 1 where all weights of a priority are 0. RFC 2782 spreads traffic over
// such targets either way, but HAProxy sends none to a target with weight 0.
func defaultWeights(targets []target) {
	weighted := map[uint16]bool{} // by priority
	for _, t := range targets {
		if t.weight > 0 {
			weighted[t.priority] = true
		}
	}
	for i, t := range targets {
		if !weighted[t.priority] {
			targets[i].weight = 1
		}
	}
}

// isOf tells whether the table would be made the same again.
func (t *table) isOf(service string, backends []machine.Backend) bool {
	return t != nil && t.service == service && slices.EqualFunc(t.backends, backends, func(a, b machine.Backend) bool {
		a.ExpiresAt, b.ExpiresAt = nil, nil
		return a == b
	})
}

// isLabel tells whether resolvers take one of our names in a host name.
func isLabel(name string) bool { return len(name) <= maxLabel && !strings.HasSuffix(name, "-") }

// addressOf is the address that a label spells in hexadecimal digits; zero for none.
func addressOf(label string) netip.Addr {
	b, err := hex.DecodeString(label)
	if err != nil {
		return netip.Addr{}
	}
	ip, _ := netip.AddrFromSlice(b)
	return ip
}

// family is the type of the record that has its address; 0 for none.
func (t target) family() uint16 {
	switch {
	case t.ip.Is4():
		return dns.TypeA
	case t.ip.Is6():
		return dns.TypeAAAA
	}
	return 0
}

// record is its record of a type, and how many bytes that takes with a compressed owner.
func (t target) record(owner string, kind uint16, ttl uint32) (rr dns.RR, size int) {
	const head = 12
	h := dns.RR_Header{Name: owner, Rrtype: kind, Class: dns.ClassINET, Ttl: ttl}
	switch kind {
	case dns.TypeA:
		return &dns.A{Hdr: h, A: t.ip.AsSlice()}, head + net.IPv4len
	case dns.TypeAAAA:
		return &dns.AAAA{Hdr: h, AAAA: t.ip.AsSlice()}, head + net.IPv6len
	}
	return &dns.SRV{Hdr: h, Priority: t.priority, Weight: t.weight, Port: t.port, Target: t.name}, head + 6 + len(t.name) + 1
}
