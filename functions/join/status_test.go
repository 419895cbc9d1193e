package join

import (
	"context"
	"slices"
	"testing"

	"github.com/go-json-experiment/json"

	"muster/functions/join/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// withSleds returns a function whose sleds bucket holds the announced identities, and whose sleds
// reply with the actual identities. Both maps are keyed by serial number. A sled that is not in
// actual does not reply.
func withSleds(t *testing.T, announced, actual map[string]*wire.Identity) *function {
	t.Helper()
	f := &function{Deps: Deps{Sleds: store.NewMemory(wire.BucketSleds)}, requestSlots: make(chan struct{}, 4)}
	for name, id := range announced {
		id.Baseboard = sledOf(name)
		value, err := json.Marshal(id)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := store.Create(t.Context(), f.Sleds, wire.SledKey(id.Baseboard), value); err != nil {
			t.Fatal(err)
		}
	}
	f.Ask = func(_ context.Context, to wire.Baseboard, _ string, _, reply any) error {
		id := actual[to.SerialNumber]
		if id == nil {
			return spec.ErrSilent
		}
		*reply.(*wire.Identity) = *id
		reply.(*wire.Identity).Baseboard = to
		return nil
	}
	return f
}

// What an announcement says may be old: only what a sled says itself counts as a loss. One that is silent has lost nothing that is
// known of.
func TestLosses_AreWhatSledsSayThemselves(t *testing.T) {
	has := func(rack string, epoch uint64) *wire.Identity {
		return &wire.Identity{RackID: &rack, CommittedEpoch: &epoch}
	}
	r := &machine.Record{RackID: "r", State: machine.Completed, LastCommitted: new(uint64(2)), Epoch: 2, Peers: sledsOf("a", "b", "c", "d", "e", "f"), Sleds: []machine.Sled{{}}}
	f := withSleds(t, map[string]*wire.Identity{
		"a": has("r", 2), "b": {}, "c": {}, "d": has("r", 1), "e": has("another", 2), // f is away
	}, map[string]*wire.Identity{"a": {}, "b": {}, "c": has("r", 2), "e": has("another", 2)})
	if got, _ := f.probeSleds(t.Context(), r, f.readAnnouncements(t.Context(), r.Peers)); !slices.Equal(got, []wire.Baseboard{sledOf("b"), sledOf("e")}) {
		t.Errorf("lost: %v", got)
	}
	r.Resetting = true
	if got, _ := f.probeSleds(t.Context(), r, f.readAnnouncements(t.Context(), r.Peers)); got != nil {
		t.Errorf("while it is reset: %v", got)
	}
}
