package rackconfig

import (
	"errors"
	"fmt"
	"net/netip"
)

// This file parses the addresses and networks in a rack's network config. The parse errors are
// phrased to follow a field name, as in "nexthop must be an IPv4 or IPv6 address".

// A rack's subnet is a /56. It contains 256 /64 subnets, numbered from 0. Number 0 is reserved, and
// each sled gets one of the others.
const (
	rackBits      = 56
	sledBits      = 64
	maxSledNumber = 255
)

// parseHost parses the address of a single host. It rejects IPv4-mapped IPv6 addresses, so that
// each address has one representation, and zones, which are meaningful on only one machine.
func parseHost(s string) (netip.Addr, error) {
	if s == "" {
		return netip.Addr{}, errors.New("is required: an IPv4 or IPv6 address")
	}
	a, err := netip.ParseAddr(s)
	if err != nil || a.Zone() != "" {
		return netip.Addr{}, errors.New("must be an IPv4 or IPv6 address")
	}
	return a, checkHostAddr(a)
}

// parseHostNet parses a host address with a prefix length, as in 192.0.2.7/24.
func parseHostNet(s string) (netip.Prefix, error) {
	if s == "" {
		return netip.Prefix{}, errors.New("is required: an address with its prefix length, as in 192.0.2.7/24")
	}
	p, err := netip.ParsePrefix(s)
	if err != nil {
		return netip.Prefix{}, errors.New("must be an address with its prefix length, as in 192.0.2.7/24")
	}
	if err := checkHostAddr(p.Addr()); err != nil {
		return p, err
	}
	if kind := reservedAddrKind(p, p.Addr()); kind != "" { // "first" or "broadcast"
		return p, fmt.Errorf("must be the address of one host, not the %s address of its network", kind)
	}
	return p, nil
}

// checkHostAddr returns an error if a is IPv4-mapped or cannot be assigned to a host.
func checkHostAddr(a netip.Addr) error {
	switch {
	case a.Is4In6():
		return fmt.Errorf("must be written as IPv4, %s", a.Unmap())
	case a.IsUnspecified(), a.IsMulticast(), a.Is4() && (a.As4()[0] == 0 || a == netip.AddrFrom4([4]byte{255, 255, 255, 255})):
		return errors.New("must be the address of one host")
	}
	return nil
}

// parseNet parses a network without host bits, as in 192.0.2.0/24.
func parseNet(s string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(s)
	switch {
	case s == "":
		return netip.Prefix{}, errors.New("is required: a network, as in 192.0.2.0/24")
	case err != nil:
		return netip.Prefix{}, errors.New("must be a network, as in 192.0.2.0/24")
	case p.Addr().Is4In6():
		return netip.Prefix{}, errors.New("must be written as IPv4")
	case p != p.Masked():
		return netip.Prefix{}, fmt.Errorf("must have no host bits: the network is %s", p.Masked())
	}
	return p, nil
}

// parseRackSubnet parses a rack's subnet, which must be an IPv6 /56 without host bits.
func parseRackSubnet(s string) (netip.Prefix, error) {
	const form = "an IPv6 network of 56 bits, as in fd00:1122:3344:200::/56"
	p, err := netip.ParsePrefix(s)
	switch {
	case s == "":
		return netip.Prefix{}, errors.New("is required: " + form)
	case err != nil, p.Addr().Is4(), p.Addr().Is4In6(), p.Bits() != rackBits:
		return netip.Prefix{}, errors.New("must be " + form)
	case p != p.Masked():
		return netip.Prefix{}, fmt.Errorf("must have no host bits: the network is %s", p.Masked())
	}
	return p, nil
}

// SledSubnet returns the /64 with the given number, from 1 to 255, within a rack's subnet.
func SledSubnet(rackSubnet string, number int) (string, error) {
	rack, err := parseRackSubnet(rackSubnet)
	if err != nil {
		return "", fmt.Errorf("rack subnet: %w", err)
	}
	if number < 1 || number > maxSledNumber {
		return "", fmt.Errorf("sled number: must be 1 to %d; got %d", maxSledNumber, number)
	}
	net := rack.Addr().As16()
	net[rackBits/8] = byte(number)
	return netip.PrefixFrom(netip.AddrFrom16(net), sledBits).String(), nil
}

// canonicalAddr returns an address or prefix in the form that netip prints. Any other string is
// returned unchanged; rejecting it is left to validation.
func canonicalAddr(s string) string {
	if a, err := netip.ParseAddr(s); err == nil {
		return a.String()
	}
	if p, err := netip.ParsePrefix(s); err == nil {
		return p.String()
	}
	return s
}

// lastAddr returns the highest address in a network.
func lastAddr(p netip.Prefix) netip.Addr {
	b := p.Masked().Addr().AsSlice()
	for i := p.Bits(); i < len(b)*8; i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	a, _ := netip.AddrFromSlice(b)
	return a
}
