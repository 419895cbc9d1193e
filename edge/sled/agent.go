package sled

import (
	"bytes"
	"cmp"

	"github.com/go-json-experiment/json"

	"muster/functions/join/quorum"
	"muster/wire"
)

// The rules of what this sled is told once it is a member: to start, its network, and to forget it all.

// start takes what this sled is to be. epoch is the one that it must have committed, 0 for none: whoever made a quorum knows
// that a sled without its share has lost it. done tells that there is no command to run for it.
func (s *state) start(r wire.StartSled, epoch uint64, done bool) (*state, error) {
	if err := checkStart(r); err != nil {
		return nil, err
	}
	if err := s.own(r.Body.RackID); err != nil {
		return nil, err
	}
	if err := s.holds(epoch); err != nil {
		return nil, err
	}
	if s.agent != nil && s.agent.request != r {
		return nil, wire.Errorf(wire.AlreadyStarted, "this sled was told to start with another content")
	}
	if s.agent != nil && (s.agent.started || !done) {
		return s, nil
	}
	next := s.clone()
	next.rack, next.agent = r.Body.RackID, &agent{request: r, started: done}
	return next, nil
}

// holds tells whether this sled has committed an epoch, 0 for none in particular: else it has no share of its secret.
func (s *state) holds(epoch uint64) error {
	if held := s.epochs[epoch]; epoch != 0 && (held == nil || !held.committed) {
		return wire.Errorf(wire.NotPrepared, "epoch %d is not committed here: this sled holds no share of its secret", epoch).
			With("epoch", epoch)
	}
	return nil
}

// started takes that the on-start command has succeeded for r.
func (s *state) started(r wire.StartSled) *state {
	if s.agent == nil || s.agent.request != r || s.agent.started {
		return s // reset meanwhile
	}
	next := s.clone()
	next.agent = &agent{request: r, started: true}
	return next
}

// configure takes a network config. done tells that there is no command to run for it. Where the request names its rack, the
// sled must belong to that: a late one may come when the sled was reset, or is another rack's by now.
func (s *state) configure(r wire.SledNetworkConfig, done bool) (*state, error) {
	if err := checkNetwork(r); err != nil {
		return nil, err
	}
	if r.RackID != "" && s.rack == "" {
		return nil, wire.Errorf(wire.NotPrepared, "this sled belongs to no rack: it was reset, or has lost its store")
	}
	if err := s.own(cmp.Or(r.RackID, s.rack)); err != nil {
		return nil, err
	}
	if err := s.holds(r.Epoch); err != nil {
		return nil, err
	}
	if n := s.network; n != nil {
		switch {
		case r.Generation < n.generation:
			return nil, staleGeneration(n.generation)
		case r.Generation == n.generation && !sameConfig(n.config, r.Config):
			return nil, wire.Errorf(wire.GenerationConflict, "generation %d has another content here", n.generation).
				With("generation", n.generation)
		case r.Generation == n.generation && (n.written || !done):
			return s, nil
		}
	}
	next := s.clone()
	next.network = &network{generation: r.Generation, config: r.Config, written: done}
	if done {
		next.written = r.Generation
	}
	return next, nil
}

func staleGeneration(newest uint64) error {
	return wire.Errorf(wire.StaleGeneration, "this sled has been given generation %d", newest).With("generation", newest)
}

// configured takes that the on-network command has succeeded for r.
func (s *state) configured(r wire.SledNetworkConfig) *state {
	if !s.awaits(r) {
		return s
	}
	next := s.clone()
	next.network = &network{generation: r.Generation, config: s.network.config, written: true}
	next.written = r.Generation
	return next
}

// awaits tells whether r is the network config that this sled has, and is not written. After a reset another rack's may have
// come under the same generation.
func (s *state) awaits(r wire.SledNetworkConfig) bool {
	n := s.network
	return n != nil && !n.written && s.rack == r.RackID && n.generation == r.Generation && sameConfig(n.config, r.Config)
}

// forget takes a reset: of the rack nothing is left. The key is another one from then on, so that a share that is still
// under way to this sled no longer opens.
func (s *state) forget(r wire.SledForget, newKey func() (quorum.ExchangeKey, error)) (*state, error) {
	if err := checkForget(r); err != nil {
		return nil, err
	}
	if err := s.own(r.RackID); err != nil {
		return nil, err
	}
	if s.rack == "" && s.network == nil {
		return s, nil
	}
	if s.outlives(r) {
		return nil, stale(s.highest())
	}
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	next := newState(s.board, key)
	next.leaving = s.leaving
	return next, nil
}

// outlives tells whether this sled was added again since the epoch that left it out.
func (s *state) outlives(r wire.SledForget) bool { return r.Epoch != 0 && s.highest() > r.Epoch }

// self is what this sled is in its rack, as far as it was told.
func (s *state) self() wire.StartSledBody {
	if s.agent != nil {
		return s.agent.request.Body
	}
	return wire.StartSledBody{RackID: s.rack}
}

func sameConfig(a, b *wire.RackNetworkConfig) bool {
	return bytes.Equal(encodeNetwork(a), encodeNetwork(b))
}

// encodeNetwork is a network config as the on-network command reads it.
func encodeNetwork(c *wire.RackNetworkConfig) []byte {
	b, err := json.Marshal(c, json.Deterministic(true))
	if err != nil {
		panic("encode network config: " + err.Error()) // strings and numbers, decoded from JSON
	}
	return b
}

// secretsOf lists what must be shown nowhere of a network config.
func secretsOf(c *wire.RackNetworkConfig) []string {
	var secrets []string
	for _, port := range c.Ports {
		for _, peer := range port.BGPPeers {
			if peer.MD5AuthKey != nil {
				secrets = append(secrets, *peer.MD5AuthKey)
			}
		}
	}
	return secrets
}
