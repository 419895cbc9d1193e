package dns

import "net/netip"

// Unusable returns the reason why no client on any host can connect to ip, or "" if the address is
// usable. Loopback addresses count as usable, because clients on the same host can reach them.
func Unusable(ip netip.Addr) string {
	switch ip = ip.Unmap(); {
	case ip.IsUnspecified():
		return "it is the wildcard address for listening; use the address that clients connect to"
	case ip.Is4() && ip.As4()[0] == 0:
		return "addresses in 0.0.0.0/8 are reserved"
	case ip.IsMulticast():
		return "it is a multicast address"
	case ip == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		return "it is the broadcast address"
	case ip.Is6() && ip.IsLinkLocalUnicast() && ip.Zone() == "":
		return "it is link-local and has no zone; use another address of that host"
	}
	return ""
}
