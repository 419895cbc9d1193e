package join

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/google/go-cmp/cmp"

	"muster/functions/join/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// The sleds and join.network get the config exactly as the operator wrote it, with explicit
// defaults, empty lists and the spelling of addresses. Only keys are redacted.
func TestNetwork_PreservesTheConfigAsWritten(t *testing.T) {
	const wrote = `{"rack_subnet":"FD00:1122:3344:0200::/56","infra_ip_first":"192.0.2.10","infra_ip_last":"192.0.2.20","ports":[{
		"port":"qsfp0","switch":"switch0","addresses":[],"routes":[],"uplink_port_speed":"speed100_g","autoneg":false,
		"allow_ddm_traffic":false,"lldp":{"status":"enabled","management_addrs":[],"system_name":""},"tx_eq":{},"bgp_peers":[{
			"asn":65001,"port":"qsfp0","addr":{"type":"numbered","target_addr":"192.0.2.1"},"allowed_import":{"type":"no_filtering"},
			"communities":[],"enforce_first_as":false,"md5_auth_key":"a secret"}]
		}],"bgp":[{"asn":65001,"originate":[],"shaper":"","max_paths":1}],"bfd":[]}`
	racks := store.NewMemory(wire.BucketRacks)
	f := &function{
		Deps: Deps{Racks: racks, Networks: store.NewMemory(wire.BucketNetworks), NewID: func() string { return "id" }, Now: time.Now},
		log:  slog.New(slog.DiscardHandler),
	}
	f.racks = store.New(store.Log(racks), machine.Codec, store.Config{})
	start := &spec.Request[wire.JoinRequest]{IDs: []string{"r1"}}
	if err := json.Unmarshal([]byte(`{"trust_quorum_peers":[],"rack_network_config":`+wrote+`}`), &start.Body); err != nil {
		t.Fatal(err)
	}
	if _, err := f.start(t.Context(), start); err != nil {
		t.Fatal(err)
	}
	stored, err := store.Read(t.Context(), f.Networks, "r1.1")
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(asAny(t, wrote), asAny(t, string(stored.Value))); d != "" {
		t.Errorf("for sleds: want -, got +\n%s", d)
	}
	shown, err := f.network(t.Context(), &spec.Request[struct{}]{IDs: []string{"r1"}})
	if err != nil {
		t.Fatal(err)
	}
	reply, err := json.Marshal(shown.(wire.RackNetwork).Config)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(asAny(t, strings.Replace(wrote, "a secret", "[redacted]", 1)), asAny(t, string(reply))); d != "" {
		t.Errorf("shown: want -, got +\n%s", d)
	}
}

func asAny(t *testing.T, text string) (v any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatal(err)
	}
	return v
}

// A config may hold secrets, so it is deleted if its request times out before the record accepts
// it.
func TestSettleConfig_DeletesTheConfigOfAnExpiredRequest(t *testing.T) {
	f := &function{Deps: Deps{Networks: store.NewMemory(wire.BucketNetworks)}}
	k, err := f.storeConfig(t.Context(), "r1", 1, &wire.RackNetworkConfig{})
	if err != nil {
		t.Fatal(err)
	}
	late := store.While(t.Context(), func() bool { return false })
	if _, err := f.settleConfig(late, "r1", k, store.Result[*machine.Record]{}, wire.Errorf(wire.DeadlineExceeded, "late").With("outcome", wire.NotApplied)); err != nil {
		t.Errorf("remove the config: %v", err)
	}
	if rev, err := store.Read(t.Context(), f.Networks, networkKey("r1", k.generation)); err != nil || !rev.Absent() {
		t.Errorf("the config: %q, %v; want none", rev.Value, err)
	}
}
