// Package rackconfig validates and normalizes the description of a rack in a join request: its
// sleds and its network config. Start with [Check] and [Normal].
//
// A validation error ([wire.Problem]) names the offending field instead of echoing its value, so it
// never contains a secret. The normalized form of a valid request is also valid. Validation covers
// syntax and internal consistency, not whether the upstream routers will accept the config.
package rackconfig

import (
	"slices"

	"muster/wire"
)

// maxPeers limits the number of sleds, and so the size of the rack's stored record. The tighter
// limit on the size of the trust quorum is not checked here: violating it puts the rack into an
// error state instead of failing the request.
const maxPeers = 256

// Check returns the problems of r, or nil if it is valid. The list has at most maxProblems entries,
// plus one that counts the rest. If two fields conflict, each gets an entry that names the other.
func Check(r *wire.JoinRequest) []wire.Problem {
	var l problems
	checkPeers(&l, "trust_quorum_peers", r.TrustQuorumPeers)
	if r.RackNetworkConfig == nil {
		l.add("rack_network_config", "is required")
	} else {
		checkNetwork(&l, "rack_network_config", r.RackNetworkConfig)
	}
	return l.all()
}

// ValidPeers reports whether CheckPeers finds no problem.
func ValidPeers(peers []wire.Baseboard) bool { return len(CheckPeers(peers)) == 0 }

// CheckPeers is like Check, but validates only the list of sleds.
func CheckPeers(peers []wire.Baseboard) []wire.Problem {
	var l problems
	checkPeers(&l, "trust_quorum_peers", peers)
	return l.all()
}

func checkPeers(l *problems, path string, peers []wire.Baseboard) {
	requireList(l, path, peers)
	if len(peers) > maxPeers {
		l.add(path, "must be at most %d sleds; got %d", maxPeers, len(peers))
		return
	}
	seen := duplicates[wire.Baseboard]{}
	for i, b := range peers {
		field := indexPath(path, i)
		partOK, serialOK := wire.ValidName(b.PartNumber), wire.ValidName(b.SerialNumber)
		if !partOK {
			l.add(field+".part_number", "must match %s", wire.NamePattern)
		}
		if !serialOK {
			l.add(field+".serial_number", "must match %s", wire.NamePattern)
		}
		if partOK && serialOK {
			seen.check(l, b, field, "is the same sled as")
		}
	}
}

// Normal returns a normalized copy of r, with the peers sorted and the config in canonical form.
// Equivalent requests have identical normalized forms.
func Normal(r *wire.JoinRequest) *wire.JoinRequest {
	peers := append([]wire.Baseboard{}, r.TrustQuorumPeers...)
	slices.SortFunc(peers, wire.Baseboard.Compare)
	return &wire.JoinRequest{TrustQuorumPeers: peers, RackNetworkConfig: normalConfig(r.RackNetworkConfig)}
}
