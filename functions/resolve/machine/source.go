package machine

import (
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"muster/functions/resolve/dns"
	"muster/internal/hostname"
	"muster/wire"
)

// This file validates service sources and backend addresses. Errors are InvalidRequest errors that
// name the offending field.

// maxServers limits the DNS servers of a source. Larger setups should use a recursive resolver.
const maxServers = 8

// CheckSource validates the syntax of a source, which is the body of a define request.
func CheckSource(s *wire.Source) error {
	n := 0
	for _, set := range []bool{s.DNS != nil, s.Static != nil, s.Leases != nil} {
		if set {
			n++
		}
	}
	if n != 1 {
		return wire.Invalid("", "a source must have exactly one of dns, static and leases; got %d", n)
	}
	if s.DNS != nil {
		return checkDNS(s.DNS)
	}
	for name, address := range s.Static {
		if !wire.ValidName(name) {
			return wire.Invalid("static."+name, "invalid backend name in static: it must match %s", wire.NamePattern)
		}
		if err := CheckAddress("static."+name, address); err != nil {
			return err
		}
	}
	return nil
}

// CheckReach rejects a source that passes [CheckSource] but can never yield a usable backend: it
// contains an address that no client can connect to, or it combines explicit DNS servers, for which
// no search list applies, with a name that has no domain. Call it only for new definitions, so that
// sources that are already stored remain valid.
func CheckReach(s *wire.Source) error {
	for _, name := range slices.Sorted(maps.Keys(s.Static)) {
		if err := CheckReachable("static."+name, s.Static[name]); err != nil {
			return err
		}
	}
	if s.DNS != nil {
		if len(s.DNS.Servers) > 0 && lacksDomain(s.DNS.Name) {
			return wire.Invalid("dns.name", "dns.name has no domain, and no search list applies when dns.servers is set; use the full name, as in _mgs._tcp.rack.internal")
		}
		for i, server := range s.DNS.Servers {
			if err := CheckReachable("dns.servers["+strconv.Itoa(i)+"]", server); err != nil {
				return err
			}
		}
	}
	return nil
}

// lacksDomain reports whether name has only service and protocol labels, as in _http._tcp.
func lacksDomain(name string) bool {
	for label := range strings.SplitSeq(name, ".") {
		if !strings.HasPrefix(label, "_") {
			return false
		}
	}
	return true
}

func checkDNS(s *wire.DNSSource) error {
	if err := dns.CheckName(s.Name); err != nil {
		return wire.Invalid("dns.name", "dns.name must be a DNS name: %v", err)
	}
	if len(s.Servers) > maxServers {
		return wire.Invalid("dns.servers", "dns.servers must have at most %d entries", maxServers)
	}
	for i, server := range s.Servers {
		if err := dns.CheckServer(server); err != nil {
			return wire.Invalid("dns.servers["+strconv.Itoa(i)+"]", "dns.servers[%d] must be an IP address and a port, as in [::1]:53: %v", i, err)
		}
	}
	return nil
}

// CheckAddress validates the syntax of address s: an IP address or host name and a port from 1 to
// 65535, with IPv6 in brackets. field is the request field to name in the error.
func CheckAddress(field, s string) error {
	invalid := func(reason string) error {
		return wire.Invalid(field, "%s must be host:port, IPv6 in brackets, as in [fd00::1]:80: %s", field, reason)
	}
	if s == "" {
		return wire.Invalid(field, "%s is required: host:port, IPv6 in brackets, as in [fd00::1]:80", field)
	}
	i := strings.LastIndexByte(s, ':')
	if i < 0 {
		return invalid("the port is missing")
	}
	host, port := s[:i], s[i+1:]
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || port[0] == '0' || port[0] == '+' {
		return invalid("the port must be from 1 to 65535")
	}
	if strings.HasPrefix(host, "[") {
		ip, err := netip.ParseAddr(strings.TrimSuffix(host[1:], "]"))
		if err != nil || !ip.Is6() || !strings.HasSuffix(host, "]") {
			return invalid("the brackets do not contain an IPv6 address")
		}
		return nil
	}
	switch ip, err := netip.ParseAddr(host); {
	case err == nil && ip.Is4():
		return nil
	case strings.Contains(host, ":"):
		return invalid("an IPv6 address must be in brackets")
	}
	if !hostname.Valid(host) {
		return invalid("the host is neither an IP address nor a host name")
	}
	return nil
}

// CheckReachable rejects an address that no client on any host can connect to, such as 0.0.0.0:80.
// Loopback addresses are accepted, because clients on the same host can use them. s must already
// have passed a syntax check such as [CheckAddress].
func CheckReachable(field, s string) error {
	ip, err := netip.ParseAddr(strings.Trim(s[:strings.LastIndexByte(s, ':')], "[]"))
	if err != nil {
		return nil // Host names are not checked.
	}
	if reason := dns.Unusable(ip); reason != "" {
		return wire.Invalid(field, "%s is an address that no client can use: %s", field, reason)
	}
	return nil
}
