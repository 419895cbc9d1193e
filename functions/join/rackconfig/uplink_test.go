package rackconfig

import (
	"testing"

	"muster/wire"
)

// rackFile returns the example request from the documentation.
func rackFile(t *testing.T) *wire.JoinRequest { return requestIn(t, "../../../docs/rack.json") }

func static(ipNet string) wire.UplinkAddress {
	return wire.UplinkAddress{Address: wire.AddressSource{Type: "static", IPNet: ipNet}}
}

func TestCheckNetwork_NamesBothFieldsOfAConflict(t *testing.T) {
	port := func(change func(p *wire.Port), want ...string) wrongRequest {
		return inNetwork(func(c *network) {
			c.Ports[0].Addresses = c.Ports[0].Addresses[:2] // without addrconf
			change(&c.Ports[0])
		}, want...)
	}
	hop := func(a string, want ...string) wrongRequest {
		return port(func(p *wire.Port) { p.Routes[0].Nexthop = a }, want...)
	}
	const (
		nexthop, addresses = "ports[0].routes[0].nexthop: ", "ports[0].addresses: "
		first              = "ports[0].addresses[0].address.ip_net"
		peer               = "ports[0].bgp_peers[0]."
	)
	checkWrong(t, map[string]wrongRequest{
		"a next hop in no network of its port": hop("198.51.100.1",
			nexthop+"is in no network of ^ports[0].addresses", addresses+"have no network with ^ports[0].routes[0].nexthop in it"),
		"two unreachable next hops": port(func(p *wire.Port) { p.Routes[0].Nexthop, p.Routes[1].Nexthop = "198.51.100.1", "2001:db8:7::1" },
			nexthop+"is in no network of ^ports[0].addresses", addresses+"have no network with ^ports[0].routes[0].nexthop in it",
			"ports[0].routes[1].nexthop: is in no network of ^ports[0].addresses"),
		"a next hop on a port without addresses": port(func(p *wire.Port) { p.Addresses = []wire.UplinkAddress{} },
			nexthop+"is in no network of ^ports[0].addresses", addresses+"have no network with ^ports[0].routes[0].nexthop in it"),
		"a next hop that is the port itself": hop("192.0.2.10", nexthop+"is the same address as ^"+first, first+": is the same address as ^ports[0].routes[0].nexthop"),
		"a next hop that is a network": hop("192.0.2.0", nexthop+"is the first address of the network of ^"+first,
			first+": is in a network whose first address is ^ports[0].routes[0].nexthop"),
		"a next hop that is a broadcast": hop("192.0.2.255", nexthop+"is the broadcast address of the network of ^"+first,
			first+": is in a network whose broadcast address is ^ports[0].routes[0].nexthop"),
		"a next hop in another VLAN": port(func(p *wire.Port) { p.Addresses[0].VLANID = new(int64(2)) },
			"ports[0].routes[0].vlan_id: must be the same VLAN as ^ports[0].addresses[0].vlan_id",
			"ports[0].addresses[0].vlan_id: must be the same VLAN as ^ports[0].routes[0].vlan_id"),
		"IPv6 over IPv4": port(func(p *wire.Port) { p.Routes[1].Nexthop = "192.0.2.1" },
			"ports[0].routes[1].destination: must be of the same family as ^ports[0].routes[1].nexthop",
			"ports[0].routes[1].nexthop: must be of the same family as ^ports[0].routes[1].destination"),
		"a route twice": port(func(p *wire.Port) {
			p.Routes[1] = p.Routes[0]
			p.Routes[1].RIBPriority = nil
		}, "ports[0].routes[0]: is the same route as ^ports[0].routes[1]", "ports[0].routes[1]: is the same route as ^ports[0].routes[0]"),

		"a peer of another port": port(func(p *wire.Port) { p.BGPPeers[0].Port = "qsfp1" },
			peer+"port: must be the same port as ^ports[0].port", "ports[0].port: must be the same port as ^"+peer+"port"),
		"a peer without a router": port(func(p *wire.Port) { p.BGPPeers[0].ASN = 65002 },
			peer+"asn: is the ASN of no router in ^bgp", "bgp: has no router with the ASN of ^"+peer+"asn"),
		"a peer that is the port itself": port(func(p *wire.Port) { p.BGPPeers[0].Addr = wire.BGPPeerAddr{Type: "numbered", TargetAddr: "192.0.2.10"} },
			peer+"addr.target_addr: is the same address as ^"+first, first+": is the same address as ^"+peer+"addr.target_addr"),
		"a session with itself": inNetwork(func(c *network) { c.BFD[0].Local = new("192.0.2.1") },
			"bfd[0].remote: is the same address as ^bfd[0].local", "bfd[0].local: is the same address as ^bfd[0].remote"),
	})
}

func TestCheckNetwork_RequiresHostAddresses(t *testing.T) {
	for ipNet, want := range map[string]string{
		"172.20.15.0/24":    "must be the address of one host, not the first address of its network",
		"172.20.15.255/24":  "must be the address of one host, not the broadcast address of its network",
		"2001:db8::/64":     "must be the address of one host, not the first address of its network",
		"255.255.255.255/8": "must be the address of one host",
		"0.0.0.7/24":        "must be the address of one host",
		"224.0.0.1/4":       "must be the address of one host",
	} {
		r := rackFile(t)
		r.RackNetworkConfig.Ports[0].Addresses[0] = static(ipNet)
		if p := Check(r); len(p) != 1 || p[0].Problem != want || p[0].Field != "rack_network_config.ports[0].addresses[0].address.ip_net" {
			t.Errorf("%s: %+v", ipNet, p)
		}
	}
}

func TestCheckNetwork_AcceptsEveryReachableNextHop(t *testing.T) {
	for name, c := range map[string]struct {
		address wire.UplinkAddress
		to, hop string
	}{
		"as in the manual":           {static("172.20.15.53/24"), "0.0.0.0/0", "172.20.15.51"},
		"link-local":                 {static("172.20.15.53/24"), "::/0", "fe80::1"},
		"IPv4 over IPv6":             {static("172.20.15.53/24"), "0.0.0.0/0", "fe80::1"},
		"link-local of IPv4":         {static("172.20.15.53/24"), "0.0.0.0/0", "169.254.0.1"},
		"addrconf":                   {wire.UplinkAddress{Address: wire.AddressSource{Type: "addrconf"}}, "::/0", "2001:db8::1"},
		"addrconf, and IPv4":         {wire.UplinkAddress{Address: wire.AddressSource{Type: "addrconf"}}, "0.0.0.0/0", "172.30.0.10"},
		"the first of a /31":         {static("10.0.0.1/31"), "0.0.0.0/0", "10.0.0.0"},
		"the second of a /31":        {static("10.0.0.0/31"), "0.0.0.0/0", "10.0.0.1"},
		"the first of a /127":        {static("2001:db8::1/127"), "::/0", "2001:db8::"},
		"the second of a /127":       {static("2001:db8::/127"), "::/0", "2001:db8::1"},
		"the first of an IPv6 range": {static("2001:db8::ffff:ffff:ffff:ffff/64"), "::/0", "2001:db8::5"},
	} {
		r := rackFile(t)
		p := &r.RackNetworkConfig.Ports[0]
		p.Addresses[0], p.Routes[0] = c.address, wire.Route{Destination: c.to, Nexthop: c.hop}
		if p := Check(r); p != nil {
			t.Errorf("%s: %+v", name, p)
		}
	}
}
