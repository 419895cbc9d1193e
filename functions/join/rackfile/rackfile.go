// Package rackfile converts a rack file to the JSON body of a join request. A rack file is the TOML
// file in which operators describe a rack: its sleds, by slot number, and its network. Start with
// [Join]; [Members] and [Configure] each convert one part of the same file.
//
// The package only translates. The join function validates the result like any other request.
package rackfile

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/runtime/spec"
	"muster/wire"
)

// Top-level keys of a rack file.
const (
	slotsKey    = "bootstrap_slots"
	oldSlotsKey = "bootstrap_sleds" // older name of slotsKey
	networkKey  = "rack_network_config"
)

// table is a decoded TOML table.
type table = map[string]any

// Join returns the request body for join.start and join.initialize: the sleds and the network.
func Join(ctx context.Context, f spec.File) ([]byte, error) {
	const withPeers, withNetwork = true, true
	return buildRequest(ctx, f, withPeers, withNetwork)
}

// Members returns the request body for join.members: only the sleds.
func Members(ctx context.Context, f spec.File) ([]byte, error) {
	const withPeers, withNetwork = true, false
	return buildRequest(ctx, f, withPeers, withNetwork)
}

// Configure returns the request body for join.configure: only the network.
func Configure(ctx context.Context, f spec.File) ([]byte, error) {
	const withPeers, withNetwork = false, true
	return buildRequest(ctx, f, withPeers, withNetwork)
}

// buildRequest parses the file and encodes the selected parts: the sleds (peers) and the network.
// Unknown top-level keys are reported to the user through f.Note and otherwise ignored.
func buildRequest(ctx context.Context, f spec.File, withPeers, withNetwork bool) ([]byte, error) {
	file, err := parse(f.Text)
	if err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(file)) {
		if key != slotsKey && key != oldSlotsKey && key != networkKey {
			f.Note(fmt.Sprintf("%q is ignored", key))
		}
	}
	var request struct {
		Peers  []wire.Baseboard        `json:"trust_quorum_peers,omitzero"`
		Config *wire.RackNetworkConfig `json:"rack_network_config,omitzero"`
	}
	if withNetwork {
		request.Config, err = convertNetwork(file, f.Keys)
	}
	if withPeers && err == nil {
		request.Peers, err = resolveSlots(ctx, file, f)
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(request)
}

// pop removes key from t and returns its value, or nil if the key is absent.
func pop(t table, key string) any {
	v := t[key]
	delete(t, key)
	return v
}
