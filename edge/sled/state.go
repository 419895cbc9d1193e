package sled

import (
	"maps"
	"slices"

	"muster/functions/join/quorum"
	"muster/wire"
)

// state is the persistent state of a sled. It covers the sled's part in the trust quorum, its agent
// and its network config.
//
// A state is immutable. A transition returns a modified copy, or the same pointer if nothing
// changes.
type state struct {
	baseboard         wire.Baseboard
	key               quorum.ExchangeKey     // key pair that encrypts shares in transit
	rackID            string                 // "" if in no rack; set by the first reconfigure, prepare or start request
	epochs            map[uint64]*epochState // epochs for which this sled holds a share
	coordination      *coordination          // the epoch that this sled coordinates or last coordinated; may be nil
	agent             *agentState            // nil until the sled accepts a start request
	network           *networkState          // nil until the sled accepts a network config
	appliedGeneration uint64                 // generation of the applied network config; 0 if none
	trial             *trial                 // non-nil while the network config awaits the operator's confirmation
	rolledBack        rolledBackTrial        // the last unconfirmed network config that was rolled back

	// pendingLeave holds the sled's IDs in its former rack. It is set from a reset until the
	// on-leave hook succeeds.
	pendingLeave *wire.StartSledBody
}

// epochState is an epoch for which this sled holds a share. Even if a higher epoch is prepared
// before this one commits here, the share is retained until a higher epoch commits. Other members
// may have committed this epoch, and the next coordinator then needs the share to recover its
// secret.
type epochState struct {
	config    quorum.Configuration
	share     quorum.Share
	keys      map[wire.Baseboard]string // the members' public exchange keys; may be incomplete
	committed bool
}

// coordination describes the epoch that this sled coordinates. The work ends when this sled commits
// the epoch, a higher epoch supersedes it, or the sled is reset. The value may outlive the work,
// without its shares; see active.
type coordination struct {
	request quorum.Reconfigure              // the request to coordinate; Members is sorted
	config  *quorum.Configuration           // nil until the shares have been generated
	shares  map[wire.Baseboard]quorum.Share // every member's share; set together with config, cleared when the work ends

	commitments []byte // public values for verifying the shares, as text; set and cleared together with shares
}

// active reports whether the coordinator still has to generate or distribute the shares. c may be
// nil.
func (c *coordination) active() bool { return c != nil && (c.config == nil || c.shares != nil) }

// agentState is the accepted request to start the sled's agent with the on-start hook.
type agentState struct {
	request wire.StartSled
	started bool // the on-start hook has succeeded
}

// networkState is the sled's desired network config.
type networkState struct {
	generation uint64
	config     *wire.RackNetworkConfig // may contain secrets
	applied    bool                    // the operator's on-network hook has succeeded for this config
}

func newState(board wire.Baseboard, key quorum.ExchangeKey) *state {
	return &state{baseboard: board, key: key, epochs: map[uint64]*epochState{}}
}

// clone returns a copy whose fields and epochs map may be modified. The values behind pointers are
// shared and must be replaced, not modified.
func (s *state) clone() *state {
	c := *s
	c.epochs = maps.Clone(s.epochs)
	return &c
}

// highestEpoch returns the highest epoch in s.epochs and s.coordination, or 0 if there is none.
func (s *state) highestEpoch() uint64 {
	highest := s.lastPrepared()
	if s.coordination != nil {
		highest = max(highest, s.coordination.request.Epoch)
	}
	return highest
}

// lastPrepared returns the highest epoch that this sled holds a share of, or 0 if there is none.
func (s *state) lastPrepared() uint64 { return s.lastEpoch(func(*epochState) bool { return true }) }

// lastCommitted returns the highest epoch that this sled has committed, or 0 if there is none.
func (s *state) lastCommitted() uint64 {
	return s.lastEpoch(func(p *epochState) bool { return p.committed })
}

// lastEpoch returns the highest stored epoch that satisfies match, or 0 if there is none.
func (s *state) lastEpoch(match func(*epochState) bool) (epoch uint64) {
	for e, p := range s.epochs {
		if match(p) {
			epoch = max(epoch, e)
		}
	}
	return epoch
}

// identity returns the summary of the state that the sled sends to other processes. It contains no
// secrets.
func (s *state) identity() wire.Identity {
	id := wire.Identity{
		Baseboard: s.baseboard, ExchangeKey: s.key.Public(), NetworkGeneration: s.appliedGeneration,
		Started: s.agent != nil && s.agent.started,
	}
	if s.rackID != "" {
		id.RackID = &s.rackID
	}
	if e := s.lastPrepared(); e != 0 {
		id.PreparedEpoch = &e
	}
	if e := s.lastCommitted(); e != 0 {
		id.CommittedEpoch = &e
	}
	id.SledID, id.ConfirmedGeneration, id.TriedGeneration = s.membership().ID, s.confirmedNetwork().Generation, s.rolledBack.Generation
	if s.trial != nil {
		id.TriedGeneration = s.network.generation
	}
	return id
}

// rackState returns what the control plane needs to rebuild the rack's record.
func (s *state) rackState() quorum.RackState {
	r := quorum.RackState{Identity: s.identity(), HighestEpoch: s.highestEpoch()}
	for _, e := range slices.Sorted(maps.Keys(s.epochs)) {
		r.Epochs = append(r.Epochs, quorum.HeldEpoch{Config: s.epochs[e].config, Committed: s.epochs[e].committed})
	}
	if s.agent != nil {
		r.Start = new(s.membership())
	}
	if n := s.confirmedNetwork(); n.Config != nil {
		r.Network = &n
	}
	return r
}

// sortedKeys converts keys to a list that is sorted by member.
func sortedKeys(keys map[wire.Baseboard]string) []quorum.MemberKey {
	list := make([]quorum.MemberKey, 0, len(keys))
	for _, b := range slices.SortedFunc(maps.Keys(keys), wire.Baseboard.Compare) {
		list = append(list, quorum.MemberKey{Member: b, Key: keys[b]})
	}
	return list
}
