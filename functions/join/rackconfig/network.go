package rackconfig

import (
	"math"
	"net/netip"
	"strings"

	"muster/wire"
)

const (
	maxPortName = 64
	maxLLDPText = 255 // longest string that an LLDP field can carry
	maxVLAN     = 4094
)

// checkNetwork adds the problems of the network config of a rack to l: malformed values, and values
// that contradict each other. Here and in the methods below, path and field are the JSON paths
// under which problems are reported.
func checkNetwork(l *problems, path string, c *wire.RackNetworkConfig) {
	n := networkValidator{
		problems: l, addresses: duplicates[netip.Addr]{}, ports: duplicates[portOfSwitch]{}, bgp: newRouterSet(path+".bgp", c.BGP),
	}
	n.checkSubnets(path, c)
	if len(c.Ports) == 0 {
		l.add(path+".ports", "must be a list of at least one port")
	}
	for i := range c.Ports {
		n.checkPort(indexPath(path+".ports", i), &c.Ports[i])
	}
	n.checkRouters(path+".bgp", c.BGP)
	n.checkBFD(path+".bfd", c.BFD)
}

// networkValidator holds the state for checks that span several parts of a config.
type networkValidator struct {
	*problems
	rack            netip.Prefix             // the rack's internal IPv6 subnet; zero if rack_subnet is invalid
	rackField       string                   // path of rack_subnet
	overlapReported bool                     // rackField already has a problem for overlapping a port's network; it gets only one
	addresses       duplicates[netip.Addr]   // IP addresses seen so far; check adds a problem for a repeated one
	ports           duplicates[portOfSwitch] // switch ports seen so far
	bgp             routerSet                // AS numbers of the rack's BGP routers
}

type portOfSwitch struct{ switchSlot, port string }

// checkHost parses a host address. If s is invalid, it adds a problem and returns false.
func (n *networkValidator) checkHost(field, s string) (netip.Addr, bool) {
	a, err := parseHost(s)
	if err != nil {
		n.add(field, "%v", err)
	}
	return a, err == nil
}

// checkNet parses a network. If s is invalid, it adds a problem and returns false.
func (n *networkValidator) checkNet(field, s string) (netip.Prefix, bool) {
	p, err := parseNet(s)
	if err != nil {
		n.add(field, "%v", err)
	}
	return p, err == nil
}

func (n *networkValidator) checkNets(path string, list []string) {
	for i, s := range list {
		n.checkNet(indexPath(path, i), s)
	}
}

// checkSameFamily reports whether x and y are both IPv4 or both IPv6, and adds a problem if not.
func (n *networkValidator) checkSameFamily(xField string, x netip.Addr, yField string, y netip.Addr) bool {
	same := x.Is4() == y.Is4()
	if !same {
		n.addPair(xField, yField, "must be of the same family as")
	}
	return same
}

func (n *networkValidator) checkVLAN(path string, id *int64) {
	checkRange(n.problems, path+".vlan_id", id, 1, maxVLAN)
}

// vlanOf returns the VLAN ID, or 0 if there is none.
func vlanOf(id *int64) int64 {
	if id == nil {
		return 0
	}
	return *id
}

// checkSwitch validates the name of one of the rack's two switches, and reports whether it is
// valid.
func (n *networkValidator) checkSwitch(path, s string) bool {
	return n.checkOneOf(path+".switch", s, "switch0", "switch1")
}

func (n *networkValidator) checkPortName(field, s string) bool {
	ok := isPrintable(s, maxPortName) && !strings.Contains(s, " ")
	if !ok {
		n.add(field, "must be 1 to %d printable ASCII characters without spaces", maxPortName)
	}
	return ok
}

// checkSubnets validates the rack's subnet and the range infra_ip_first to infra_ip_last. The
// subnet and the range must not overlap.
func (n *networkValidator) checkSubnets(path string, c *wire.RackNetworkConfig) {
	n.rackField = path + ".rack_subnet"
	var err error
	if n.rack, err = parseRackSubnet(c.RackSubnet); err != nil {
		n.add(n.rackField, "%v", err)
	}
	from, to := path+".infra_ip_first", path+".infra_ip_last"
	a, ok1 := n.checkHost(from, c.InfraIPFirst)
	b, ok2 := n.checkHost(to, c.InfraIPLast)
	if !ok1 || !ok2 || !n.checkSameFamily(from, a, to, b) {
		return
	}
	if b.Less(a) {
		n.add(from, "must not be after %s", to)
		n.add(to, "must not be before %s", from)
		return
	}
	if n.rack.IsValid() && a.Is6() && !lastAddr(n.rack).Less(a) && !b.Less(n.rack.Addr()) {
		n.add(n.rackField, "overlaps the range of %s and %s", from, to)
		n.add(from, "begins a range that overlaps %s", n.rackField)
		n.add(to, "ends a range that overlaps %s", n.rackField)
	}
}

// checkPort validates a switch port with its addresses, routes and BGP peers.
func (n *networkValidator) checkPort(path string, p *wire.Port) {
	nameValid := n.checkPortName(path+".port", p.Port)
	if n.checkSwitch(path, p.Switch) && nameValid {
		n.ports.check(n.problems, portOfSwitch{p.Switch, p.Port}, path+".port", "is the same port of the same switch as")
	}
	n.checkLink(path, p)
	// up collects the port's name and networks, against which its routes and BGP peers are checked.
	up := uplink{path: path, hasUnknownNets: p.Addresses == nil}
	if nameValid {
		up.port = p.Port
	}
	requireList(n.problems, path+".addresses", p.Addresses)
	for i := range p.Addresses {
		if addr, ok := n.checkAddress(indexPath(path+".addresses", i), &p.Addresses[i]); ok {
			up.static = append(up.static, addr)
		} else {
			up.hasUnknownNets = true
		}
	}
	requireList(n.problems, path+".routes", p.Routes)
	seen := duplicates[routeKey]{}
	for i := range p.Routes {
		at := indexPath(path+".routes", i)
		if key, ok := n.checkRoute(at, &p.Routes[i], &up); ok {
			seen.check(n.problems, key, at, "is the same route as")
		}
	}
	n.checkBGPPeers(path+".bgp_peers", p.BGPPeers, &up)
}

// checkLink validates the link-level settings of a port: speed, error correction, transmit
// equalization and LLDP.
func (n *networkValidator) checkLink(path string, p *wire.Port) {
	n.checkOneOf(path+".uplink_port_speed", p.UplinkPortSpeed, "speed0_g", "speed1_g", "speed10_g", "speed25_g", "speed40_g",
		"speed50_g", "speed100_g", "speed200_g", "speed400_g")
	if p.UplinkPortFEC != nil {
		n.checkOneOf(path+".uplink_port_fec", *p.UplinkPortFEC, "firecode", "none", "rs")
	}
	if t := p.TxEq; t != nil {
		for _, tap := range []struct {
			field string
			value *int64
		}{{"main", t.Main}, {"post1", t.Post1}, {"post2", t.Post2}, {"pre1", t.Pre1}, {"pre2", t.Pre2}} {
			checkRange(n.problems, path+".tx_eq."+tap.field, tap.value, math.MinInt32, math.MaxInt32)
		}
	}
	if p.LLDP == nil {
		return
	}
	path += ".lldp"
	n.checkOneOf(path+".status", p.LLDP.Status, "enabled", "disabled", "rx_only", "tx_only")
	for i, s := range p.LLDP.ManagementAddrs {
		n.checkHost(indexPath(path+".management_addrs", i), s)
	}
	for _, t := range []struct {
		field string
		value *string
	}{
		{"chassis_id", p.LLDP.ChassisID},
		{"port_id", p.LLDP.PortID},
		{"port_description", p.LLDP.PortDescription},
		{"system_name", p.LLDP.SystemName},
		{"system_description", p.LLDP.SystemDescription},
	} {
		if t.value != nil && len(*t.value) > maxLLDPText {
			n.add(path+"."+t.field, "must be at most %d bytes; got %d", maxLLDPText, len(*t.value))
		}
	}
}

// checkAddress validates an address of a port and returns it. An IP address may occur only once in
// the rack, even on different VLANs. The bool result is false if the address's network is unknown,
// because the address cannot be parsed or is autoconfigured (addrconf).
func (n *networkValidator) checkAddress(path string, a *wire.UplinkAddress) (portAddress, bool) {
	n.checkVLAN(path, a.VLANID)
	field := path + ".address.ip_net"
	if !n.checkOneOf(path+".address.type", a.Address.Type, "addrconf", "static") {
		return portAddress{}, false
	}
	if a.Address.Type == "addrconf" {
		if a.Address.IPNet != "" {
			n.add(field, "must be left out of an address of type addrconf")
		}
		return portAddress{}, false
	}
	p, err := parseHostNet(a.Address.IPNet)
	if err != nil {
		n.add(field, "%v", err)
		return portAddress{}, false
	}
	n.addresses.check(n.problems, p.Addr(), field, "is the same address as")
	if n.rack.IsValid() && n.rack.Overlaps(p) {
		if !n.overlapReported {
			n.overlapReported = true
			n.add(n.rackField, "overlaps the network of %s", field)
		}
		n.add(field, "is in a network that overlaps %s", n.rackField)
	}
	return portAddress{path, p, vlanOf(a.VLANID)}, true
}

// routeKey identifies a route within a port, for duplicate detection.
type routeKey struct {
	destination netip.Prefix
	nextHop     netip.Addr
	vlan        int64 // 0 for none
}

// checkRoute validates a route of the switch port that up describes. It returns false if the
// destination or next hop cannot be parsed, or if an IPv6 destination has an IPv4 next hop.
func (n *networkValidator) checkRoute(path string, r *wire.Route, up *uplink) (routeKey, bool) {
	checkRange(n.problems, path+".rib_priority", r.RIBPriority, 0, math.MaxUint8)
	n.checkVLAN(path, r.VLANID)
	destination, destinationOK := n.checkNet(path+".destination", r.Destination)
	hop, hopOK := n.checkHost(path+".nexthop", r.Nexthop)
	if !destinationOK || !hopOK {
		return routeKey{}, false
	}
	// An IPv4 route may have an IPv6 next hop (RFC 8950), but not the reverse.
	if destination.Addr().Is6() && !n.checkSameFamily(path+".destination", destination.Addr(), path+".nexthop", hop) {
		return routeKey{}, false
	}
	key := routeKey{destination, hop, vlanOf(r.VLANID)}
	up.checkNextHop(n.problems, path, key)
	return key, true
}
