package rackconfig

import (
	"cmp"
	"reflect"
	"slices"

	"muster/wire"
)

// This file normalizes, compares, copies and redacts a rack's network config. The only secrets in a
// config are the MD5 keys of its BGP peers.

// redactedKey replaces each BGP key in a config that is shown to users.
const redactedKey = "[redacted]"

// normalConfig returns a copy of c in canonical form, which is identical for equivalent configs.
// Addresses and networks get their canonical spelling. Optional values that equal their default are
// dropped: empty lists, empty strings, a max_paths of 1, and policies that filter nothing. Required
// lists are never nil. The order of lists is preserved.
func normalConfig(c *wire.RackNetworkConfig) *wire.RackNetworkConfig {
	c = cloneConfig(c)
	if c == nil {
		return nil
	}
	c.RackSubnet, c.InfraIPFirst, c.InfraIPLast = canonicalAddr(c.RackSubnet), canonicalAddr(c.InfraIPFirst), canonicalAddr(c.InfraIPLast)
	c.Ports, c.BGP, c.BFD = emptyIfNil(c.Ports), emptyIfNil(c.BGP), nilIfEmpty(c.BFD)
	for i := range c.Ports {
		normalizePort(&c.Ports[i])
	}
	for i := range c.BGP {
		b := &c.BGP[i]
		b.Originate, b.Checker, b.Shaper = canonicalizeAddrs(emptyIfNil(b.Originate)), nilIfEmptyString(b.Checker), nilIfEmptyString(b.Shaper)
		if b.MaxPaths != nil && *b.MaxPaths == 1 {
			b.MaxPaths = nil
		}
	}
	for i := range c.BFD {
		b := &c.BFD[i]
		b.Remote = canonicalAddr(b.Remote)
		canonicalizeAddr(b.Local)
	}
	return c
}

// normalizePort normalizes p in place.
func normalizePort(p *wire.Port) {
	p.Addresses, p.Routes, p.BGPPeers = emptyIfNil(p.Addresses), emptyIfNil(p.Routes), emptyIfNil(p.BGPPeers)
	for i := range p.Addresses {
		a := &p.Addresses[i].Address
		a.IPNet = canonicalAddr(a.IPNet)
	}
	for i := range p.Routes {
		r := &p.Routes[i]
		r.Destination, r.Nexthop = canonicalAddr(r.Destination), canonicalAddr(r.Nexthop)
	}
	for i := range p.BGPPeers {
		b := &p.BGPPeers[i]
		b.Addr.TargetAddr = canonicalAddr(b.Addr.TargetAddr)
		canonicalizeAddr(b.Addr.SrcAddr)
		b.AllowedExport, b.AllowedImport = normalizePolicy(b.AllowedExport), normalizePolicy(b.AllowedImport)
		b.Communities = nilIfEmpty(b.Communities)
	}
	if t := p.LLDP; t != nil {
		t.ManagementAddrs = canonicalizeAddrs(nilIfEmpty(t.ManagementAddrs))
		t.ChassisID, t.PortID, t.PortDescription = nilIfEmptyString(t.ChassisID), nilIfEmptyString(t.PortID), nilIfEmptyString(t.PortDescription)
		t.SystemName, t.SystemDescription = nilIfEmptyString(t.SystemName), nilIfEmptyString(t.SystemDescription)
	}
	if p.TxEq != nil && *p.TxEq == (wire.TxEq{}) {
		p.TxEq = nil
	}
}

// normalizePolicy normalizes p in place and returns it, or returns nil if p filters nothing.
func normalizePolicy(p *wire.RoutePolicy) *wire.RoutePolicy {
	switch {
	case p == nil:
	case p.Type == "no_filtering" && len(p.Value) == 0:
		return nil
	case p.Type == "allow":
		p.Value = canonicalizeAddrs(emptyIfNil(p.Value))
	default:
		p.Value = canonicalizeAddrs(nilIfEmpty(p.Value))
	}
	return p
}

func emptyIfNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

func nilIfEmpty[T any](list []T) []T {
	if len(list) == 0 {
		return nil
	}
	return list
}

func nilIfEmptyString(s *string) *string {
	if s != nil && *s == "" {
		return nil
	}
	return s
}

// canonicalizeAddr applies canonicalAddr in place to an optional address.
func canonicalizeAddr(s *string) {
	if s != nil {
		*s = canonicalAddr(*s)
	}
}

// canonicalizeAddrs applies canonicalAddr in place to each element, and returns the list.
func canonicalizeAddrs(list []string) []string {
	for i := range list {
		list[i] = canonicalAddr(list[i])
	}
	return list
}

// Same reports whether two configs are equivalent. BGP keys are part of the comparison.
func Same(a, b *wire.RackNetworkConfig) bool {
	return reflect.DeepEqual(normalConfig(a), normalConfig(b))
}

// Redacted returns a copy of c that is safe to show, with every BGP key replaced by "[redacted]".
// Peers without a key are unchanged.
func Redacted(c *wire.RackNetworkConfig) *wire.RackNetworkConfig {
	c = cloneConfig(c)
	if c == nil {
		return nil
	}
	forEachKey(c, func(_ peerLocation, key *string) { *key = redactedKey })
	return c
}

// cloneConfig returns a deep copy of c.
func cloneConfig(c *wire.RackNetworkConfig) *wire.RackNetworkConfig {
	c = clone(c)
	if c == nil {
		return nil
	}
	c.Ports, c.BGP, c.BFD = slices.Clone(c.Ports), slices.Clone(c.BGP), slices.Clone(c.BFD)
	for i := range c.Ports {
		clonePort(&c.Ports[i])
	}
	for i := range c.BGP {
		b := &c.BGP[i]
		b.Originate, b.Checker, b.Shaper, b.MaxPaths = slices.Clone(b.Originate), clone(b.Checker), clone(b.Shaper), clone(b.MaxPaths)
	}
	for i := range c.BFD {
		c.BFD[i].Local = clone(c.BFD[i].Local)
	}
	return c
}

// clonePort turns the shallow copy p into a deep copy, in place.
func clonePort(p *wire.Port) {
	p.Addresses, p.Routes, p.BGPPeers = slices.Clone(p.Addresses), slices.Clone(p.Routes), slices.Clone(p.BGPPeers)
	for i := range p.Addresses {
		p.Addresses[i].VLANID = clone(p.Addresses[i].VLANID)
	}
	for i := range p.Routes {
		r := &p.Routes[i]
		r.RIBPriority, r.VLANID = clone(r.RIBPriority), clone(r.VLANID)
	}
	for i := range p.BGPPeers {
		clonePeer(&p.BGPPeers[i])
	}
	p.UplinkPortFEC, p.LLDP, p.TxEq = clone(p.UplinkPortFEC), clone(p.LLDP), clone(p.TxEq)
	if t := p.LLDP; t != nil {
		t.ChassisID, t.PortID, t.PortDescription = clone(t.ChassisID), clone(t.PortID), clone(t.PortDescription)
		t.SystemName, t.SystemDescription = clone(t.SystemName), clone(t.SystemDescription)
		t.ManagementAddrs = slices.Clone(t.ManagementAddrs)
	}
	if t := p.TxEq; t != nil {
		t.Main, t.Post1, t.Post2, t.Pre1, t.Pre2 = clone(t.Main), clone(t.Post1), clone(t.Post2), clone(t.Pre1), clone(t.Pre2)
	}
}

// clonePeer turns the shallow copy p into a deep copy, in place.
func clonePeer(p *wire.BGPPeer) {
	p.Addr.RouterLifetime, p.Addr.SrcAddr = clone(p.Addr.RouterLifetime), clone(p.Addr.SrcAddr)
	for _, policy := range []**wire.RoutePolicy{&p.AllowedExport, &p.AllowedImport} {
		if *policy = clone(*policy); *policy != nil {
			(*policy).Value = slices.Clone((*policy).Value)
		}
	}
	p.Communities = slices.Clone(p.Communities)
	p.ConnectRetry, p.DelayOpen, p.IdleHoldTime = clone(p.ConnectRetry), clone(p.DelayOpen), clone(p.IdleHoldTime)
	p.HoldTime, p.Keepalive, p.MinTTL = clone(p.HoldTime), clone(p.Keepalive), clone(p.MinTTL)
	p.LocalPref, p.MultiExitDiscriminator = clone(p.LocalPref), clone(p.MultiExitDiscriminator)
	p.RemoteASN, p.VLANID, p.MD5AuthKey = clone(p.RemoteASN), clone(p.VLANID), clone(p.MD5AuthKey)
}

func clone[T any](p *T) *T {
	if p == nil {
		return nil
	}
	return new(*p)
}

// Unredacted returns a copy of c in which each redacted key is replaced by the key of the same BGP
// peer in current, the rack's existing config. A key without such a match remains redacted, so that
// validation ([Check]) rejects it.
func Unredacted(c, current *wire.RackNetworkConfig) *wire.RackNetworkConfig {
	keys := map[peerLocation]string{}
	forEachKey(current, func(p peerLocation, key *string) { keys[p] = *key })
	c = cloneConfig(c)
	forEachKey(c, func(p peerLocation, key *string) {
		if *key == redactedKey {
			*key = cmp.Or(keys[p], redactedKey)
		}
	})
	return c
}

// peerLocation identifies a BGP peer across two versions of a config.
type peerLocation struct {
	switchName, port, addr string
	vlan                   int64
}

// forEachKey calls visit for each BGP peer in c that has a key. visit may overwrite the key.
func forEachKey(c *wire.RackNetworkConfig, visit func(peer peerLocation, key *string)) {
	for _, port := range c.Ports {
		for _, p := range port.BGPPeers {
			if p.MD5AuthKey != nil {
				visit(peerLocation{port.Switch, port.Port, canonicalAddr(p.Addr.TargetAddr), vlanOf(p.VLANID)}, p.MD5AuthKey)
			}
		}
	}
}
