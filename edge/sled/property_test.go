package sled

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"muster/functions/join/quorum"
	"muster/internal/testing/property"
	"muster/wire"
)

// One sled receives any sequence of requests from the coordinators of two racks. It belongs to one
// rack until it is reset, its epochs and generations only increase, each epoch has one
// configuration, no commit is lost, requests are idempotent, and its state survives encoding.
func TestTransitions_Property(t *testing.T) {
	c := newKeyring(t, 4)
	me := board(2)
	racks := []string{rack, "another-rack"}
	// The deals are generated once; rapid only draws which of them is sent.
	var deals []quorum.Deal
	for _, r := range racks {
		for epoch := uint64(1); epoch <= 4; epoch++ {
			for range 2 {
				var prior quorum.Secrets
				if epoch > 2 {
					prior = quorum.Secrets{1: deals[0].Secret}
				}
				d, err := quorum.Split(newCounter(), quorum.Plan{RackID: r, Epoch: epoch, Coordinator: board(1), Members: boards(3), Prior: prior})
				if err != nil {
					t.Fatal(err)
				}
				deals = append(deals, d)
			}
		}
	}
	prepares := make([]quorum.Prepare, len(deals))
	for i, d := range deals {
		prepares[i] = c.prepare(d, me)
	}
	property.Check(t, func(t *rapid.T) {
		cur := c.fresh(me)
		configs := map[uint64]quorum.Configuration{}
		for range rapid.IntRange(1, 30).Draw(t, "requests") {
			epoch := rapid.Uint64Range(1, 4).Draw(t, "epoch")
			r := rapid.SampledFrom(append(racks, rack, rack)).Draw(t, "rack")
			var transition func(*state) (*state, error)
			reset := false
			switch rapid.IntRange(0, 8).Draw(t, "op") {
			case 0:
				o := quorum.Reconfigure{RackID: r, Epoch: epoch, Threshold: 2, Members: rapid.Permutation(boards(3)).Draw(t, "members")}
				if last := rapid.Uint64Range(0, epoch-1).Draw(t, "last"); last > 0 {
					o.LastCommittedEpoch = &last
				}
				transition = func(s *state) (*state, error) { return s.reconfigure(o) }
			case 1:
				transition = func(s *state) (*state, error) { return s.deal(newCounter(), nil) }
			case 2, 3, 4:
				request := rapid.SampledFrom(prepares).Draw(t, "prepare")
				request.Keys = request.Keys[:rapid.IntRange(0, 3).Draw(t, "keys")]
				transition = func(s *state) (*state, error) { return s.prepare(request) }
			case 5, 6:
				transition = func(s *state) (*state, error) { return s.commit(quorum.Commit{RackID: r, Epoch: epoch}) }
			case 7:
				noHook := rapid.Bool().Draw(t, "done")
				transition = func(s *state) (*state, error) { return s.setNetwork(networkRequest(epoch), noHook) }
			case 8:
				start := startRequest()
				start.Body.RackID = r
				held := rapid.Uint64Range(0, epoch).Draw(t, "held")
				transition = func(s *state) (*state, error) { return s.start(start, held, true) }
				if rapid.IntRange(0, 5).Draw(t, "reset") == 0 {
					reset = true
					transition = func(s *state) (*state, error) {
						return s.reset(wire.SledForget{RackID: r}, func() (quorum.ExchangeKey, error) { return c.keys[me], nil })
					}
				}
			}
			before := stateJSON(t, cur)
			next, err := transition(cur)
			if stateJSON(t, cur) != before {
				t.Fatal("a transition modified its receiver")
			}
			if err != nil {
				if next != nil || code(err) == wire.Internal {
					t.Fatalf("%v", err)
				}
				continue
			}
			if again, err := transition(next); err != nil || again != next {
				t.Fatalf("a repeated request is not idempotent: %v", err)
			}
			if back, err := decodeState([]byte(stateJSON(t, next))); err != nil || stateJSON(t, back) != stateJSON(t, next) {
				t.Fatalf("the state does not survive encoding: %v", err)
			}
			if reset {
				if next != cur {
					configs = map[uint64]quorum.Configuration{}
				}
				cur = next
				continue
			}
			if cur.rackID != "" && next.rackID != cur.rackID {
				t.Fatalf("from rack %q to %q", cur.rackID, next.rackID)
			}
			joined := cur.rackID == "" && next.rackID != "" // joining a rack clears the network config
			if next.highestEpoch() < cur.highestEpoch() || next.lastCommitted() < cur.lastCommitted() || !joined && (next.appliedGeneration < cur.appliedGeneration ||
				cur.network != nil && next.network.generation < cur.network.generation) {
				t.Fatalf("an epoch or generation decreased: %+v to %+v", cur.identity(), next.identity())
			}
			for e, p := range cur.epochs {
				if p.committed && (next.epochs[e] == nil || !next.epochs[e].committed) {
					t.Fatalf("the commit of epoch %d is gone", e)
				}
			}
			var seen []quorum.Configuration
			for _, p := range next.epochs {
				seen = append(seen, p.config)
			}
			if next.coordination != nil && next.coordination.config != nil {
				seen = append(seen, *next.coordination.config)
			}
			for _, config := range seen {
				if had, ok := configs[config.Epoch]; ok && !had.Equal(config) {
					t.Fatalf("two configurations for epoch %d", config.Epoch)
				}
				configs[config.Epoch] = config
			}
			cur = next
		}
	})
}

func stateJSON(t interface{ Fatal(...any) }, s *state) string {
	b, err := encodeState(s)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// counter is a deterministic substitute for a random source. Each instance starts at a different
// offset.
type counter struct{ n uint64 }

var counters uint64

func newCounter() *counter { counters += 1 << 32; return &counter{counters} }

func (c *counter) Read(b []byte) (int, error) {
	for i := range b {
		c.n++
		b[i] = byte(c.n * 0x9E3779B97F4A7C15 >> 56)
	}
	return len(b), nil
}

// Epochs are encoded in order, so that equal states have equal encodings.
func TestEncodeState_IsDeterministic(t *testing.T) {
	cur := fullState(t)
	first := stateJSON(t, cur)
	for range 20 {
		if got := stateJSON(t, cur.clone()); got != first {
			t.Fatal("one state has two encodings")
		}
	}
	var epochs []uint64
	back, err := decodeState([]byte(first))
	if err != nil {
		t.Fatal(err)
	}
	for e := range back.epochs {
		epochs = append(epochs, e)
	}
	slices.Sort(epochs)
	if fmt.Sprint(epochs) != "[1]" {
		t.Errorf("epochs %v", epochs)
	}
}
