// Package rackfile makes requests of the TOML file in which operators describe a rack: its sleds by their slots, and its network.
// [Join], [Members] and [Configure] each take what their op needs of one file.
//
// It only translates. Whether the network makes sense is for the function to say, as of any other request.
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

// Keys at the top of the file.
const (
	slotsKey    = "bootstrap_slots"
	oldSlotsKey = "bootstrap_sleds"
	networkKey  = "rack_network_config"
)

type table = map[string]any

// Join makes the body of start and initialize.
func Join(ctx context.Context, f spec.File) ([]byte, error) { return body(ctx, f, true, true) }

// Members makes the body of members.
func Members(ctx context.Context, f spec.File) ([]byte, error) { return body(ctx, f, true, false) }

// Configure makes the body of configure.
func Configure(ctx context.Context, f spec.File) ([]byte, error) { return body(ctx, f, false, true) }

func body(ctx context.Context, f spec.File, withPeers, withNetwork bool) ([]byte, error) {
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
		request.Config, err = network(file, f.Keys)
	}
	if withPeers && err == nil {
		request.Peers, err = peers(ctx, file, f)
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(request)
}

// take takes a key out of a table; nil when it is not there.
func take(t table, key string) any {
	v := t[key]
	delete(t, key)
	return v
}
