package join

import (
	"log/slog"
	"testing"

	"muster/functions/join/machine"
	"muster/functions/join/rackconfig"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// An older release accepted configs that are invalid today. A request with such a rack's config is
// accepted, with the same sleds or with others. Only a different config is validated.
func TestStart_DoesNotRevalidateAnAcceptedConfig(t *testing.T) {
	racks := store.NewMemory(wire.BucketRacks)
	f := &function{
		Deps: Deps{Racks: racks, Networks: store.NewMemory(wire.BucketNetworks), NewID: func() string { return "id" }},
		log:  slog.New(slog.DiscardHandler),
	}
	f.racks = store.New(store.Log(racks), machine.Codec, store.Config{})
	old := func() *spec.Request[wire.JoinRequest] {
		r := &spec.Request[wire.JoinRequest]{IDs: []string{"r1"}, Body: *joinRequest(1, "a", "b", "c")}
		r.Body.RackNetworkConfig.InfraIPFirst = "2001:db8::9" // after the last
		return r
	}
	refused := func(what string, r *spec.Request[wire.JoinRequest]) {
		t.Helper()
		if got, err := f.start(t.Context(), r); err == nil || wire.AsError(err).Code != wire.InvalidRequest {
			t.Errorf("%s: %+v, %v, want InvalidRequest", what, got, err)
		}
	}
	refused("a new rack", old())

	if _, err := f.storeConfig(t.Context(), "r1", 1, old().Body.RackNetworkConfig); err != nil {
		t.Fatal(err)
	}
	_, err := f.racks.Update(t.Context(), "r1", store.Origin{}, func(doc *machine.Record, _ uint64) (bool, error) {
		return beginRecord(doc, "id", rackconfig.Normal(&old().Body), 1)
	})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := f.start(t.Context(), old()); err != nil || got != (wire.JoinStarted{Rack: "r1", ID: "id", Generation: 1}) {
		t.Errorf("the same request: %+v, %v", got, err)
	}
	r := old()
	r.Body.RackNetworkConfig.InfraIPLast = "2001:db8::2"
	refused("another config", r)
	r = old()
	r.Body.TrustQuorumPeers[0].SerialNumber = ""
	refused("a sled without a name", r)
	r = old()
	r.Body.TrustQuorumPeers[0].SerialNumber = "d"
	if got, err := f.start(t.Context(), r); err != nil || got != (wire.JoinStarted{Rack: "r1", ID: "id", Generation: 1, Changed: true}) {
		t.Errorf("another sled: %+v, %v", got, err)
	}
}
