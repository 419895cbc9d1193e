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
	maxLabel  = 63     // maximum length of a DNS label
	addrLabel = "addr" // <hex address>.addr.<origin> resolves to that address
)

// table holds the backends of one service, prepared for building DNS records. It is immutable.
type table struct {
	service  string
	backends []machine.Backend   // the input, retained for builtFrom
	srv      []target            // for SRV records, without duplicates
	v4, v6   []target            // for A and AAAA records, without duplicates
	hosts    map[string][]target // by lower-case backend name
}

// target is the data of one SRV, A or AAAA record.
type target struct {
	name                   string     // SRV target, fully qualified
	ip                     netip.Addr // zero for a backend with a host name
	port, priority, weight uint16
}

// newTable builds the table for a service and its backends. origin is the domain name of the zone.
// The SRV target of a backend is the host of its address if that is a name. If the host is an IP
// address, the target is <backend>.<service>.<origin>, or <hex address>.addr.<origin> if the former
// would be invalid or ambiguous in DNS.
func newTable(service string, backends []machine.Backend, origin string) *table {
	t := &table{service: service, backends: backends, hosts: make(map[string][]target, len(backends))}
	nameCount := make(map[string]int, len(backends))
	for _, b := range backends {
		nameCount[strings.ToLower(b.Name)]++
	}
	listed := make(map[target]bool, 2*len(backends))
	addOnce := func(list *[]target, entry target) {
		if !listed[entry] {
			listed[entry], *list = true, append(*list, entry)
		}
	}
	for _, b := range backends {
		host, digits, _ := net.SplitHostPort(b.Address)
		port, err := strconv.ParseUint(digits, 10, 16)
		// Skip a malformed address, which only a manual edit of the stored service can cause.
		if _, ok := dns.IsDomainName(host); err != nil || !ok {
			continue
		}
		entry, lower := target{name: dns.Fqdn(host), port: uint16(port), priority: b.Priority, weight: b.Weight}, strings.ToLower(b.Name)
		if ip, err := netip.ParseAddr(host); err == nil {
			entry.ip, entry.name = ip.Unmap().WithZone(""), b.Name+"."+service+"."+origin
			if !isLabel(b.Name) || !isLabel(service) || nameCount[lower] > 1 || strings.EqualFold(service, addrLabel) && parseHexAddress(lower).IsValid() {
				entry.name = hex.EncodeToString(entry.ip.AsSlice()) + "." + addrLabel + "." + origin
			}
			if entry.ip.Is4() {
				addOnce(&t.v4, target{ip: entry.ip})
			} else {
				addOnce(&t.v6, target{ip: entry.ip})
			}
		}
		addOnce(&t.srv, entry)
		t.hosts[lower] = append(t.hosts[lower], entry)
	}
	defaultWeights(t.srv)
	return t
}

// defaultWeights gives weight 1 to the targets of each priority whose weights are all 0. Under RFC
// 2782, equal weights of 0 and of 1 both spread the traffic, but HAProxy sends none to a target
// with weight 0.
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

// builtFrom reports whether t was built from the same service and backends, ignoring expiry times.
// t may be nil.
func (t *table) builtFrom(service string, backends []machine.Backend) bool {
	return t != nil && t.service == service && slices.EqualFunc(t.backends, backends, func(a, b machine.Backend) bool {
		a.ExpiresAt, b.ExpiresAt = nil, nil
		return a == b
	})
}

// isLabel reports whether DNS resolvers accept name as a host name label. name must already be
// valid as a Muster service or backend name.
func isLabel(name string) bool { return len(name) <= maxLabel && !strings.HasSuffix(name, "-") }

// parseHexAddress parses a label that spells an IP address in hexadecimal. It returns the zero Addr
// for any other label.
func parseHexAddress(label string) netip.Addr {
	b, err := hex.DecodeString(label)
	if err != nil {
		return netip.Addr{}
	}
	ip, _ := netip.AddrFromSlice(b)
	return ip
}

// addressType returns the record type of the target's address: A, AAAA, or 0 if it has none.
func (t target) addressType() uint16 {
	switch {
	case t.ip.Is4():
		return dns.TypeA
	case t.ip.Is6():
		return dns.TypeAAAA
	}
	return 0
}

// record returns the target's record of the given type, and the record's size in bytes, assuming
// that the owner name is compressed.
func (t target) record(owner string, rrtype uint16, ttl uint32) (rr dns.RR, size int) {
	const rrHeaderSize = 12 // compressed owner, type, class, TTL and data length
	h := dns.RR_Header{Name: owner, Rrtype: rrtype, Class: dns.ClassINET, Ttl: ttl}
	switch rrtype {
	case dns.TypeA:
		return &dns.A{Hdr: h, A: t.ip.AsSlice()}, rrHeaderSize + net.IPv4len
	case dns.TypeAAAA:
		return &dns.AAAA{Hdr: h, AAAA: t.ip.AsSlice()}, rrHeaderSize + net.IPv6len
	}
	// SRV data is 6 bytes of priority, weight and port, followed by the uncompressed target name.
	return &dns.SRV{Hdr: h, Priority: t.priority, Weight: t.weight, Port: t.port, Target: t.name}, rrHeaderSize + 6 + len(t.name) + 1
}
