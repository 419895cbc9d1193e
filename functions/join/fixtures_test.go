package join

import (
	"fmt"
	"testing"

	"muster/functions/join/machine"
	"muster/functions/join/quorum"
	"muster/wire"
)

// sledOf returns the ID of a test sled with the given serial number.
func sledOf(name string) wire.Baseboard {
	return wire.Baseboard{PartNumber: "913-0000019", SerialNumber: name}
}

func sledsOf(names ...string) []wire.Baseboard {
	all := []wire.Baseboard{}
	for _, n := range names {
		all = append(all, sledOf(n))
	}
	return all
}

// configOf returns a valid network config. Different values of n give different configs.
func configOf(n int) *wire.RackNetworkConfig {
	return &wire.RackNetworkConfig{
		RackSubnet: "fd00:1122:3344:200::/56", InfraIPFirst: "2001:db8::1", InfraIPLast: fmt.Sprintf("2001:db8::%d", n),
		Ports: []wire.Port{{
			Port: "qsfp0", Switch: "switch0", UplinkPortSpeed: "speed400_g",
			Addresses: []wire.UplinkAddress{}, Routes: []wire.Route{}, BGPPeers: []wire.BGPPeer{},
		}},
	}
}

// joinRequest returns a request with network config configOf(config) and the named sleds.
func joinRequest(config int, peers ...string) *wire.JoinRequest {
	return &wire.JoinRequest{TrustQuorumPeers: sledsOf(peers...), RackNetworkConfig: configOf(config)}
}

// beginRecord applies a start request to r, as if its config were stored under generation.
func beginRecord(r *machine.Record, id string, req *wire.JoinRequest, generation uint64) (bool, error) {
	q := &machine.Request{Base: r.Clone(), Kind: machine.ByJoin, Join: req, Config: generation, Stored: true, IDs: machine.Fresh{ID: id, RackID: "rack " + id}}
	return q.Begin(r)
}

// recordIn returns the record of a rack with sleds a, b and c in the given state. Beyond Requested,
// sled a is the coordinator and sled c has not acked its key share.
func recordIn(t *testing.T, state machine.State) *machine.Record {
	t.Helper()
	r := &machine.Record{}
	if _, err := beginRecord(r, "id", joinRequest(1, "a", "b", "c"), 1); err != nil {
		t.Fatal(err)
	}
	if r.State = state; state != machine.Requested {
		r.Known, r.Epoch, r.Coordinator, r.Told = r.Peers, 1, &r.Peers[0], true
		r.Config = &quorum.Configuration{RackID: r.RackID, Epoch: 1, Coordinator: r.Peers[0], Threshold: quorum.Threshold(len(r.Peers))}
		for _, b := range r.Peers {
			r.Config.Members = append(r.Config.Members, quorum.Member{Baseboard: b})
		}
		r.Acked = r.Peers[:2]
	}
	return r
}
