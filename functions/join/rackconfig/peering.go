package rackconfig

import (
	"math"
	"net/netip"

	"muster/wire"
)

// This file validates the BGP and BFD settings in a rack's network config. The checks do not stop
// at an error: they add each one to n.problems. The parameters path and field are the JSON paths
// under which problems are reported.

// Protocol limits.
const (
	maxASN            = 1<<32 - 1 // the minimum is 1 (RFC 7607)
	maxPaths          = 32        // for BGP multipath
	maxMD5Key         = 80        // bytes in a TCP-MD5 key (RFC 2385 and the kernels that implement it)
	maxRouterLifetime = 9000      // seconds, in an IPv6 router advertisement
)

// checkRouters validates the rack's BGP routers.
func (n *networkValidator) checkRouters(path string, routers []wire.BGP) {
	asns := duplicates[int64]{}
	for i, b := range routers {
		at := indexPath(path, i)
		checkRange(n.problems, at+".asn", &b.ASN, 1, maxASN)
		if b.ASN > 0 && b.ASN <= maxASN {
			asns.check(n.problems, b.ASN, at+".asn", "is the same ASN as")
		}
		requireList(n.problems, at+".originate", b.Originate)
		n.checkNets(at+".originate", b.Originate)
		checkRange(n.problems, at+".max_paths", b.MaxPaths, 1, maxPaths)
	}
}

// peerKey identifies a BGP peer within a port, for duplicate detection. A numbered peer is
// identified by its address, and an unnumbered peer by its port and VLAN.
type peerKey struct {
	address netip.Addr
	port    string
	vlan    int64 // 0 for none
}

// checkBGPPeers validates the BGP peers of switchPort.
func (n *networkValidator) checkBGPPeers(path string, peers []wire.BGPPeer, switchPort *uplink) {
	requireList(n.problems, path, peers)
	seen := duplicates[peerKey]{}
	for i := range peers {
		at := indexPath(path, i)
		if key, ok := n.checkBGPPeer(at, &peers[i], switchPort); ok {
			seen.check(n.problems, key, at+".addr", "is the same peer as")
		}
	}
}

// checkBGPPeer validates one peer and returns its key, or false if the key's fields are invalid.
func (n *networkValidator) checkBGPPeer(path string, p *wire.BGPPeer, switchPort *uplink) (peerKey, bool) {
	checkRange(n.problems, path+".asn", &p.ASN, 1, maxASN)
	n.bgp.checkPeerASN(n.problems, path+".asn", p.ASN) // one of the rack's routers must have this ASN
	portValid := n.checkPortName(path+".port", p.Port)
	if portValid && switchPort.port != "" && p.Port != switchPort.port {
		n.addPair(path+".port", switchPort.path+".port", "must be the same port as")
	}
	checkRange(n.problems, path+".remote_asn", p.RemoteASN, 0, maxASN)
	checkRange(n.problems, path+".min_ttl", p.MinTTL, 0, math.MaxUint8)
	checkRange(n.problems, path+".local_pref", p.LocalPref, 0, math.MaxUint32)
	checkRange(n.problems, path+".multi_exit_discriminator", p.MultiExitDiscriminator, 0, math.MaxUint32)
	for i := range p.Communities {
		checkRange(n.problems, indexPath(path+".communities", i), &p.Communities[i], 0, math.MaxUint32)
	}
	n.checkVLAN(path, p.VLANID)
	n.checkPolicy(path+".allowed_export", p.AllowedExport)
	n.checkPolicy(path+".allowed_import", p.AllowedImport)
	n.checkAuthKey(path+".md5_auth_key", p.MD5AuthKey)
	return n.checkPeerAddr(path+".addr", p, portValid, switchPort)
}

// checkAuthKey validates an optional TCP-MD5 key. The key is a secret, so the error messages must
// not contain the key or its length.
func (n *networkValidator) checkAuthKey(field string, key *string) {
	switch {
	case key == nil:
	case *key == redactedKey:
		n.add(field, "is the placeholder for a redacted key; give the key itself")
	case !isPrintable(*key, maxMD5Key):
		n.add(field, "must be 1 to %d printable ASCII characters", maxMD5Key)
	}
}

// checkPolicy validates an optional filter for imported or exported routes.
func (n *networkValidator) checkPolicy(path string, p *wire.RoutePolicy) {
	if p == nil || !n.checkOneOf(path+".type", p.Type, "no_filtering", "allow") {
		return
	}
	if p.Type == "allow" {
		requireList(n.problems, path+".value", p.Value)
		n.checkNets(path+".value", p.Value)
	} else if len(p.Value) > 0 {
		n.add(path+".value", "must be left out of a policy of type no_filtering")
	}
}

// checkPeerAddr validates the address settings of a peer. It returns the peer's key, or false if
// the key's fields are invalid. portValid is whether the peer's port name is valid.
func (n *networkValidator) checkPeerAddr(path string, p *wire.BGPPeer, portValid bool, switchPort *uplink) (peerKey, bool) {
	a := &p.Addr
	if !n.checkOneOf(path+".type", a.Type, "unnumbered", "numbered") {
		return peerKey{}, false
	}
	if a.Type == "unnumbered" {
		if a.RouterLifetime == nil {
			n.add(path+".router_lifetime", "is required: 0 to %d seconds", maxRouterLifetime)
		}
		checkRange(n.problems, path+".router_lifetime", a.RouterLifetime, 0, maxRouterLifetime)
		if a.TargetAddr != "" {
			n.add(path+".target_addr", "must be left out of an unnumbered peer")
		}
		if a.SrcAddr != nil {
			n.add(path+".src_addr", "must be left out of an unnumbered peer")
		}
		return peerKey{port: p.Port, vlan: vlanOf(p.VLANID)}, portValid
	}
	if a.RouterLifetime != nil {
		n.add(path+".router_lifetime", "must be left out of a numbered peer")
	}
	target, ok := n.checkHost(path+".target_addr", a.TargetAddr)
	if ok {
		switchPort.rejectOwnAddress(n.problems, path+".target_addr", target)
	}
	if a.SrcAddr != nil {
		if src, srcOK := n.checkHost(path+".src_addr", *a.SrcAddr); srcOK && ok {
			n.checkEndpoints(path+".target_addr", target, path+".src_addr", src)
		}
	}
	return peerKey{address: target}, ok
}

// checkEndpoints verifies that the two ends of a session are different addresses of the same
// family.
func (n *networkValidator) checkEndpoints(xField string, x netip.Addr, yField string, y netip.Addr) {
	if n.checkSameFamily(xField, x, yField, y) && x == y {
		n.addPair(xField, yField, "is the same address as")
	}
}

// checkBFD validates the rack's BFD sessions.
func (n *networkValidator) checkBFD(path string, peers []wire.BFDPeer) {
	type session struct {
		switchSlot string
		remote     netip.Addr
	}
	seen := duplicates[session]{}
	for i, b := range peers {
		at := indexPath(path, i)
		remote, ok := n.checkHost(at+".remote", b.Remote)
		if b.Local != nil {
			if local, localOK := n.checkHost(at+".local", *b.Local); localOK && ok {
				n.checkEndpoints(at+".remote", remote, at+".local", local)
			}
		}
		if n.checkSwitch(at, b.Switch) && ok {
			seen.check(n.problems, session{b.Switch, remote}, at+".remote", "is the same remote on the same switch as")
		}
		n.checkOneOf(at+".mode", b.Mode, "single_hop", "multi_hop")
		checkRange(n.problems, at+".detection_threshold", &b.DetectionThreshold, 1, 255)
		if b.RequiredRx == 0 {
			n.add(at+".required_rx", "must be at least 1")
		}
	}
}
