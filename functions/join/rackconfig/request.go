// Package rackconfig judges what a request says of a rack: its sleds and its network config. It tells all that is wrong with
// them, and it knows the one form that all requests have that say the same.
//
// What always holds: nothing that was given is repeated in what is said of it, so that no key shows; the normal form of what is
// taken is taken as well. What routers make of a config is theirs to say.
package rackconfig

import (
	"slices"

	"muster/wire"
)

// maxPeers bounds what a record has to hold. How many sleds make a quorum is not judged here: that is a state of the rack,
// not a fault of the request.
const maxPeers = 256

// Check lists everything that is wrong with r, at most maxProblems and one entry that counts the rest; nil when
// nothing is. Of two fields that do not go together each gets an entry naming the other. Keys are never repeated.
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

// ValidPeers tells whether nothing is wrong with the sleds that a request names.
func ValidPeers(peers []wire.Baseboard) bool { return len(CheckPeers(peers)) == 0 }

// CheckPeers is Check for the sleds alone.
func CheckPeers(peers []wire.Baseboard) []wire.Problem {
	var l problems
	checkPeers(&l, "trust_quorum_peers", peers)
	return l.all()
}

func checkPeers(l *problems, path string, peers []wire.Baseboard) {
	given(l, path, peers)
	if len(peers) > maxPeers {
		l.add(path, "must be at most %d sleds; got %d", maxPeers, len(peers))
		return
	}
	seen := firsts[wire.Baseboard]{}
	for i, b := range peers {
		at := element(path, i)
		part, serial := wire.ValidName(b.PartNumber), wire.ValidName(b.SerialNumber)
		if !part {
			l.add(at+".part_number", "must match %s", wire.NamePattern)
		}
		if !serial {
			l.add(at+".serial_number", "must match %s", wire.NamePattern)
		}
		if part && serial {
			seen.see(l, b, at, "is the same sled as")
		}
	}
}

// Normal is r in the one form that all requests equal to it have, as a copy: peers in baseboard order, the config as
// normalConfig has it.
func Normal(r *wire.JoinRequest) *wire.JoinRequest {
	peers := append([]wire.Baseboard{}, r.TrustQuorumPeers...)
	slices.SortFunc(peers, wire.Baseboard.Compare)
	return &wire.JoinRequest{TrustQuorumPeers: peers, RackNetworkConfig: normalConfig(r.RackNetworkConfig)}
}
