package sled

import (
	"errors"
	"testing"

	"muster/functions/join/quorum"
	"muster/wire"
)

const md5Key = `s3cret"key`

func startRequest() wire.StartSled {
	return wire.StartSled{SchemaVersion: 1, Body: wire.StartSledBody{
		ID: "0e4c7a2c-0000-4000-8000-000000000001", Subnet: wire.Subnet{Net: "fd00:1122:3344:201::/64"},
		UseTrustQuorum: true, RackID: rack,
	}}
}

func networkRequest(generation uint64) wire.SledNetworkConfig {
	return wire.SledNetworkConfig{Generation: generation, Config: &wire.RackNetworkConfig{
		RackSubnet: "fd00:1122:3344:200::/56", InfraIPFirst: "10.0.0.1", InfraIPLast: "10.0.0.9",
		Ports: []wire.Port{{Port: "qsfp0", Switch: "switch0", UplinkPortSpeed: "speed40_g", BGPPeers: []wire.BGPPeer{
			{ASN: 47, Port: "qsfp0", Addr: wire.BGPPeerAddr{Type: "numbered", TargetAddr: "10.0.0.2"}, MD5AuthKey: ptr(md5Key)},
		}}},
	}}
}

// member returns the state of a sled that has committed epoch 1.
func member(t testing.TB) *state {
	c := newKeyring(t, 3)
	cur := must(t)(c.fresh(board(2)).prepare(c.prepare(c.deal(1, 3, nil), board(2))))
	return must(t)(cur.commit(quorum.Commit{RackID: rack, Epoch: 1}))
}

func TestStart(t *testing.T) {
	c := newKeyring(t, 3)
	in := member(t)
	pending, started := must(t)(in.start(startRequest(), 1, false)), must(t)(in.start(startRequest(), 1, true))
	prepared := must(t)(c.fresh(board(2)).prepare(c.prepare(c.deal(1, 3, nil), board(2))))
	change := func(f func(*wire.StartSled)) wire.StartSled {
		r := startRequest()
		f(&r)
		return r
	}
	for name, x := range map[string]struct {
		cur       *state
		request   wire.StartSled
		noEpoch   bool // the request names no epoch
		noHook    bool
		code      wire.Code
		field     string
		unchanged bool
		started   bool
	}{
		"without a hook":                    {cur: in, request: startRequest(), noHook: true, started: true},
		"with a hook":                       {cur: in, request: startRequest()},
		"again":                             {cur: started, request: startRequest(), noHook: true, unchanged: true, started: true},
		"again, a hook was added":           {cur: started, request: startRequest(), unchanged: true, started: true},
		"again, the hook has not succeeded": {cur: pending, request: startRequest(), unchanged: true},
		"again, the hook was removed":       {cur: pending, request: startRequest(), noHook: true, started: true},
		"another id":                        {cur: started, request: change(func(r *wire.StartSled) { r.Body.ID = "x" }), code: wire.AlreadyStarted},
		"another subnet":                    {cur: pending, request: change(func(r *wire.StartSled) { r.Body.Subnet.Net = "fd00::/64" }), code: wire.AlreadyStarted},
		"another generation":                {cur: started, request: change(func(r *wire.StartSled) { r.Generation = 1 }), code: wire.AlreadyStarted},
		"another rack":                      {cur: in, request: change(func(r *wire.StartSled) { r.Body.RackID = "other" }), code: wire.WrongRack},
		"a free sled":                       {cur: c.fresh(board(2)), request: startRequest(), code: wire.NotPrepared},
		"only prepared":                     {cur: prepared, request: startRequest(), code: wire.NotPrepared},
		"a free sled, no epoch":             {cur: c.fresh(board(2)), request: startRequest(), noEpoch: true, noHook: true, started: true},
		"only prepared, no epoch":           {cur: prepared, request: startRequest(), noEpoch: true},
		"another schema version":            {cur: in, request: change(func(r *wire.StartSled) { r.SchemaVersion = 2 }), code: wire.InvalidRequest, field: "schema_version"},
		"no id":                             {cur: in, request: change(func(r *wire.StartSled) { r.Body.ID = "" }), code: wire.InvalidRequest, field: "body.id"},
		"no rack":                           {cur: in, request: change(func(r *wire.StartSled) { r.Body.RackID = "" }), code: wire.InvalidRequest, field: "body.rack_id"},
		"a /56 subnet":                      {cur: in, request: change(func(r *wire.StartSled) { r.Body.Subnet.Net = "fd00::/56" }), code: wire.InvalidRequest, field: "body.subnet.net"},
		"host bits":                         {cur: in, request: change(func(r *wire.StartSled) { r.Body.Subnet.Net = "fd00::1/64" }), code: wire.InvalidRequest, field: "body.subnet.net"},
		"IPv4":                              {cur: in, request: change(func(r *wire.StartSled) { r.Body.Subnet.Net = "10.0.0.0/24" }), code: wire.InvalidRequest, field: "body.subnet.net"},
	} {
		t.Run(name, func(t *testing.T) {
			epoch := uint64(1)
			if x.noEpoch {
				epoch = 0
			}
			got, err := x.cur.start(x.request, epoch, x.noHook)
			assertError(t, err, x.code, x.field, "")
			if err == nil && (x.unchanged != (got == x.cur) || got.identity().Started != x.started || got.rackID != rack) {
				t.Errorf("changed %v, started %v, of rack %q", got != x.cur, got.identity().Started, got.rackID)
			}
		})
	}
	if got := pending.markStarted(startRequest()); !got.identity().Started {
		t.Error("the hook's success is not recorded")
	}
	if got := in.markStarted(startRequest()); got != in {
		t.Error("a success is recorded without a start request")
	}
}

func TestSetNetwork(t *testing.T) {
	c := newKeyring(t, 3)
	fresh := c.fresh(board(2))
	other := networkRequest(4)
	other.Config.InfraIPLast = "10.0.0.8"
	pending, applied := must(t)(fresh.setNetwork(networkRequest(4), false)), must(t)(fresh.setNetwork(networkRequest(4), true))
	next := must(t)(applied.setNetwork(networkRequest(5), false))
	in := member(t)
	of := func(rack string, generation uint64) wire.SledNetworkConfig {
		r := networkRequest(generation)
		r.RackID = rack
		return r
	}
	for name, x := range map[string]struct {
		cur       *state
		request   wire.SledNetworkConfig
		noHook    bool
		code      wire.Code
		field     string
		unchanged bool
		applied   uint64
	}{
		"without a hook":                    {cur: fresh, request: networkRequest(4), noHook: true, applied: 4},
		"with a hook":                       {cur: fresh, request: networkRequest(4)},
		"again":                             {cur: applied, request: networkRequest(4), unchanged: true, applied: 4},
		"again, the hook has not succeeded": {cur: pending, request: networkRequest(4), unchanged: true},
		"again, the hook was removed":       {cur: pending, request: networkRequest(4), noHook: true, applied: 4},
		"a newer generation":                {cur: applied, request: networkRequest(9), noHook: true, applied: 9},
		"a newer generation, pending":       {cur: applied, request: networkRequest(9), applied: 4},
		"an older generation":               {cur: applied, request: networkRequest(3), code: wire.StaleGeneration},
		"older than a pending generation":   {cur: next, request: networkRequest(4), code: wire.StaleGeneration},
		"conflicting config":                {cur: applied, request: other, code: wire.GenerationConflict},
		"conflicts with a pending config":   {cur: pending, request: other, code: wire.GenerationConflict},
		"generation 0":                      {cur: fresh, request: networkRequest(0), code: wire.InvalidRequest, field: "generation"},
		"of its rack":                       {cur: in, request: of(rack, 4), noHook: true, applied: 4},
		"of another rack":                   {cur: in, request: of("other", 4), code: wire.WrongRack},
		"of a rack, to a free sled":         {cur: fresh, request: of(rack, 4), code: wire.NotPrepared},
		"no config":                         {cur: fresh, request: wire.SledNetworkConfig{Generation: 1}, code: wire.InvalidRequest, field: "config"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := x.cur.setNetwork(x.request, x.noHook)
			assertError(t, err, x.code, x.field, "")
			if err == nil && (x.unchanged != (got == x.cur) || got.identity().NetworkGeneration != x.applied) {
				t.Errorf("changed %v, applied generation %d", got != x.cur, got.identity().NetworkGeneration)
			}
		})
	}
	if got := next.markApplied(networkRequest(5)); got.identity().NetworkGeneration != 5 {
		t.Error("the hook's success is not recorded")
	}
	if got := next.markApplied(networkRequest(4)); got != next {
		t.Error("the success of an older generation is recorded")
	}
	for what, r := range map[string]wire.SledNetworkConfig{"another config": other, "another rack's": of("other", 4)} {
		if got := pending.markApplied(r); got != pending {
			t.Errorf("the success of %s is recorded", what)
		}
	}
}

// A config that a free sled received, such as from a request delayed past a reset, does not outrank
// the generations of its next rack.
func TestSetNetwork_GenerationsRestartInANewRack(t *testing.T) {
	c := newKeyring(t, 3)
	left := must(t)(c.fresh(board(2)).setNetwork(networkRequest(9), true))
	for what, joined := range map[string]*state{
		"reconfigure": must(t)(left.reconfigure(reconfigureRequest(1, nil, boards(3)...))),
		"prepare":     must(t)(left.prepare(c.prepare(c.deal(1, 3, nil), board(2)))),
	} {
		if got := must(t)(joined.setNetwork(networkRequest(1), true)); joined.appliedGeneration != 0 || got.appliedGeneration != 1 {
			t.Errorf("after %s: applied generation %d, then %d", what, joined.appliedGeneration, got.appliedGeneration)
		}
	}
}

func TestReset(t *testing.T) {
	in := must(t)(must(t)(member(t).start(startRequest(), 1, true)).setNetwork(networkRequest(3), true))
	fresh := newKeyring(t, 2).fresh(board(2))
	key := func() (quorum.ExchangeKey, error) { return newKey(t), nil }
	for name, x := range map[string]struct {
		cur       *state
		rack      string
		code      wire.Code
		unchanged bool
	}{
		"its rack":     {cur: in, rack: rack},
		"again":        {cur: fresh, rack: rack, unchanged: true},
		"another rack": {cur: in, rack: "other", code: wire.WrongRack},
		"no rack ID":   {cur: in, rack: "", code: wire.InvalidRequest},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := x.cur.reset(wire.SledForget{RackID: x.rack}, key)
			field := ""
			if x.code == wire.InvalidRequest {
				field = "rack_id"
			}
			assertError(t, err, x.code, field, "")
			switch {
			case err != nil:
			case x.unchanged != (got == x.cur):
				t.Errorf("changed %v", got != x.cur)
			case got.rackID != "" || got.highestEpoch() != 0 || got.agent != nil || got.network != nil || got.coordination != nil:
				t.Errorf("state remains: %+v", got.identity())
			case !x.unchanged && got.key.Public() == x.cur.key.Public():
				t.Error("a share in transit could still be decrypted")
			}
		})
	}
	broken := errors.New("no randomness")
	if _, err := in.reset(wire.SledForget{RackID: rack}, func() (quorum.ExchangeKey, error) { return quorum.ExchangeKey{}, broken }); !errors.Is(err, broken) {
		t.Errorf("%v, want %v", err, broken)
	}
}
