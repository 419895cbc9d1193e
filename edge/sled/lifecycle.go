package sled

import (
	"bytes"
	"cmp"

	"github.com/go-json-experiment/json"

	"muster/functions/join/quorum"
	"muster/wire"
)

// This file holds the state transitions for the start, network and reset requests. The transitions
// do no I/O: each returns the next state, or the receiver itself if nothing changes.
//
// The caller starts the agent or applies the network config by running a hook, and then records the
// hook's success with markStarted or markApplied. The parameter noHook is true if no such command
// is configured, in which case the request counts as executed immediately.

// start accepts a request to start the sled's agent. If epoch is not 0, the sled must have
// committed that epoch.
func (s *state) start(r wire.StartSled, epoch uint64, noHook bool) (*state, error) {
	if err := checkStart(r); err != nil {
		return nil, err
	}
	if err := s.checkRack(r.Body.RackID); err != nil {
		return nil, err
	}
	if err := s.checkCommitted(epoch); err != nil {
		return nil, err
	}
	if s.agent != nil && s.agent.request != r {
		return nil, wire.Errorf(wire.AlreadyStarted, "this sled has already accepted a different start request")
	}
	if s.agent != nil && (s.agent.started || !noHook) {
		return s, nil
	}
	next := s.clone()
	next.rackID, next.agent = r.Body.RackID, &agentState{request: r, started: noHook}
	return next, nil
}

// checkCommitted returns a NotPrepared error unless epoch is 0 (the request names no epoch) or this
// sled has committed it. Requests name only epochs that all members have committed, so the error
// means that this sled has since lost its share.
func (s *state) checkCommitted(epoch uint64) error {
	if stored := s.epochs[epoch]; epoch != 0 && (stored == nil || !stored.committed) {
		return wire.Errorf(wire.NotPrepared, "this sled has not committed epoch %d and holds no share of its secret", epoch).
			With("epoch", epoch)
	}
	return nil
}

// markStarted records that the on-start hook has succeeded for r.
func (s *state) markStarted(r wire.StartSled) *state {
	if s.agent == nil || s.agent.request != r || s.agent.started {
		return s // already recorded, or the sled was reset while the hook ran
	}
	next := s.clone()
	next.agent = &agentState{request: r, started: true}
	return next
}

// setNetwork makes r the desired network config. An older generation is rejected. If r names a
// rack, the sled must belong to that rack, because a delayed request may arrive after the sled was
// reset or has joined another rack.
func (s *state) setNetwork(r wire.SledNetworkConfig, noHook bool) (*state, error) {
	if err := checkNetwork(r); err != nil {
		return nil, err
	}
	if r.RackID != "" && s.rackID == "" {
		return nil, wire.Errorf(wire.NotPrepared, "this sled belongs to no rack: it was reset, or has lost its store")
	}
	if err := s.checkRack(cmp.Or(r.RackID, s.rackID)); err != nil {
		return nil, err
	}
	if err := s.checkCommitted(r.Epoch); err != nil {
		return nil, err
	}
	if n := s.network; n != nil {
		switch {
		case r.Generation < n.generation:
			return nil, errStaleGeneration(n.generation)
		case r.Generation == n.generation && !sameConfig(n.config, r.Config):
			return nil, wire.Errorf(wire.GenerationConflict, "this sled has a different network config for generation %d", n.generation).
				With("generation", n.generation)
		case r.Generation == n.generation && (n.applied || !noHook):
			return s, nil
		}
	}
	next := s.clone()
	next.network = &networkState{generation: r.Generation, config: r.Config, applied: noHook}
	if noHook {
		next.appliedGeneration = r.Generation
	}
	return next, nil
}

func errStaleGeneration(newest uint64) error {
	return wire.Errorf(wire.StaleGeneration, "this sled has already received generation %d", newest).With("generation", newest)
}

// markApplied records that the on-network hook has succeeded for r.
func (s *state) markApplied(r wire.SledNetworkConfig) *state {
	if !s.isPendingNetwork(r) {
		return s
	}
	next := s.clone()
	next.network = &networkState{generation: r.Generation, config: s.network.config, applied: true}
	next.appliedGeneration = r.Generation
	return next
}

// isPendingNetwork reports whether r is the desired network config and has not been applied yet. It
// also compares the rack and the contents, because after a reset another rack may use the same
// generation number.
func (s *state) isPendingNetwork(r wire.SledNetworkConfig) bool {
	n := s.network
	return n != nil && !n.applied && s.rackID == r.RackID && n.generation == r.Generation && sameConfig(n.config, r.Config)
}

// reset erases all state that belongs to the rack, except for pendingLeave, which records that the
// on-leave hook has yet to succeed. It also replaces the sled's key pair, so that shares still in
// transit to this sled can no longer be decrypted.
func (s *state) reset(r wire.SledForget, newKey func() (quorum.ExchangeKey, error)) (*state, error) {
	if err := checkReset(r); err != nil {
		return nil, err
	}
	if err := s.checkRack(r.RackID); err != nil {
		return nil, err
	}
	if s.rackID == "" && s.network == nil {
		return s, nil
	}
	if s.rejoinedSince(r) {
		return nil, errStaleEpoch(s.highestEpoch())
	}
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	next := newState(s.baseboard, key)
	next.pendingLeave = s.pendingLeave
	return next, nil
}

// rejoinedSince reports whether the reset request r is obsolete because the sled is a member of an
// epoch later than r.Epoch, the epoch that removed it from the rack. A reset of the whole rack has
// r.Epoch 0 and is never obsolete.
func (s *state) rejoinedSince(r wire.SledForget) bool {
	return r.Epoch != 0 && s.highestEpoch() > r.Epoch
}

// membership returns the sled's ID, subnet and rack ID from its start request, or only the rack ID
// if it has not received one.
func (s *state) membership() wire.StartSledBody {
	if s.agent != nil {
		return s.agent.request.Body
	}
	return wire.StartSledBody{RackID: s.rackID}
}

func sameConfig(a, b *wire.RackNetworkConfig) bool {
	return bytes.Equal(encodeNetwork(a), encodeNetwork(b))
}

// encodeNetwork returns the deterministic JSON encoding of c, which the on-network hook receives on
// standard input.
func encodeNetwork(c *wire.RackNetworkConfig) []byte {
	b, err := json.Marshal(c, json.Deterministic(true))
	if err != nil {
		panic("encode network config: " + err.Error()) // unreachable: c holds only values decoded from JSON
	}
	return b
}

// secretsOf returns the BGP authentication keys in c, which must never appear in logs or errors.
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
