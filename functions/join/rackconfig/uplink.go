package rackconfig

import (
	"net/netip"

	"muster/wire"
)

// This file validates references within a rack's network config: a route's next hop must be
// reachable from its port, and a BGP peer must name a configured router.

// uplink holds the settings of a switch port that its routes and BGP peers must agree with.
type uplink struct {
	path           string
	port           string        // port name; "" if the name is invalid
	static         []portAddress // valid static addresses
	hasUnknownNets bool          // the address list is missing, or has an invalid or autoconfigured entry
	hopReported    bool          // the address list already has a problem for an unreachable next hop; it gets only one
}

// portAddress is a static address of a port.
type portAddress struct {
	path string       // path of the entry in the port's address list
	net  netip.Prefix // the address with its prefix length
	vlan int64        // 0 for none
}

func (p portAddress) field() string { return p.path + ".address.ip_net" }

// rejectOwnAddress adds a problem and returns true if a is one of the port's own addresses.
func (u *uplink) rejectOwnAddress(l *problems, field string, a netip.Addr) bool {
	for _, s := range u.static {
		if s.net.Addr() == a {
			l.addPair(field, s.field(), "is the same address as")
			return true
		}
	}
	return false
}

// checkNextHop adds a problem if the next hop of a route is the port's own address, or if the port
// cannot reach it. Reachable means a host address in one of the port's networks, on the same VLAN
// if both have one. Reachability is not checked for a link-local next hop, or if u.hasUnknownNets
// is set.
func (u *uplink) checkNextHop(l *problems, routePath string, route routeKey) {
	field := routePath + ".nexthop"
	if u.rejectOwnAddress(l, field, route.nextHop) || u.hasUnknownNets || route.nextHop.IsLinkLocalUnicast() {
		return
	}
	var onOtherVLAN *portAddress
	for i, s := range u.static {
		if !s.net.Contains(route.nextHop) {
			continue
		}
		if kind := reservedAddrKind(s.net, route.nextHop); kind != "" {
			l.add(field, "is the %s address of the network of %s", kind, s.field())
			l.add(s.field(), "is in a network whose %s address is %s", kind, field)
			return
		}
		if route.vlan == 0 || s.vlan == 0 || route.vlan == s.vlan {
			return
		}
		onOtherVLAN = &u.static[i]
	}
	if onOtherVLAN != nil {
		l.addPair(routePath+".vlan_id", onOtherVLAN.path+".vlan_id", "must be the same VLAN as")
		return
	}
	addresses := u.path + ".addresses"
	l.add(field, "is in no network of %s", addresses)
	if !u.hopReported {
		u.hopReported = true
		l.add(addresses, "have no network with %s in it", field)
	}
}

// reservedAddrKind returns "first" or "broadcast" if a is that reserved address of the network p,
// and "" if a host may use a. Networks of one or two addresses reserve none (RFC 3021, RFC 6164),
// and IPv6 has no broadcast address.
func reservedAddrKind(p netip.Prefix, a netip.Addr) string {
	switch {
	case p.Bits() >= a.BitLen()-1:
	case a == p.Masked().Addr():
		return "first"
	case a.Is4() && a == lastAddr(p):
		return "broadcast"
	}
	return ""
}

// routerSet holds the ASNs of the rack's BGP routers.
type routerSet struct {
	path     string
	asns     map[int64]bool
	invalid  bool // a router has an invalid or duplicate ASN, so peers are not checked
	reported bool // path already has a problem for a peer without a router; it gets only one
}

func newRouterSet(path string, routers []wire.BGP) routerSet {
	r := routerSet{path: path, asns: map[int64]bool{}}
	for _, b := range routers {
		r.invalid = r.invalid || b.ASN < 1 || b.ASN > maxASN || r.asns[b.ASN]
		r.asns[b.ASN] = true
	}
	return r
}

// checkPeerASN adds a problem if no router has the ASN. It skips an out-of-range ASN, which the
// check of the field's own value rejects.
func (r *routerSet) checkPeerASN(l *problems, field string, asn int64) {
	if r.invalid || r.asns[asn] || asn < 1 || asn > maxASN {
		return
	}
	l.add(field, "is the ASN of no router in %s", r.path)
	if !r.reported {
		r.reported = true
		l.add(r.path, "has no router with the ASN of %s", field)
	}
}
