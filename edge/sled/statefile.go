package sled

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/functions/join/quorum"
	"muster/wire"
)

// This file defines the JSON format of a sled's state file.

// recordVersion is the only version of the file format that this program reads and writes.
const recordVersion = 1

// record is the on-disk form of [state]. It is a single document so that related fields are written
// atomically. It contains secrets in plaintext: key shares, the seed of the exchange key, and BGP
// keys in the network config.
type record struct {
	Version      int                 `json:"version"`
	Baseboard    wire.Baseboard      `json:"baseboard"`
	ExchangeSeed string              `json:"exchange_seed"` // private seed of the key that encrypts shares in transit
	RackID       string              `json:"rack_id,omitzero"`
	Epochs       []epochRecord       `json:"epochs"`
	Coordination *coordinationRecord `json:"coordination,omitzero"`
	Agent        *agentRecord        `json:"agent,omitzero"`
	Network      *networkRecord      `json:"network,omitzero"`
	// AppliedGeneration is the generation of the last network config that was applied successfully.
	AppliedGeneration uint64 `json:"written_generation,omitzero"`
	// Fallback is the config to roll back to. It is set only while Network awaits an operator's
	// confirmation.
	Fallback   *wire.RackNetwork `json:"back,omitzero"`
	RolledBack rolledBackTrial   `json:"lost_trial,omitzero"` // the last unconfirmed config that was rolled back
	// PendingLeave holds the settings that this sled had in a rack that it has left. They are
	// retained until the on-leave hook has succeeded.
	PendingLeave *wire.StartSledBody `json:"leaving,omitzero"`
}

type epochRecord struct {
	Config    quorum.Configuration `json:"config"`
	Share     []byte               `json:"share"`     // this sled's share
	Keys      []quorum.MemberKey   `json:"keys"`      // the members' public exchange keys
	Committed bool                 `json:"committed"` // this sled has committed the epoch
}

// coordinationRecord is the epoch that this sled coordinates.
type coordinationRecord struct {
	Request quorum.Reconfigure    `json:"order"`           // the control plane's request
	Config  *quorum.Configuration `json:"config,omitzero"` // nil until the shares have been generated
	Shares  []shareRecord         `json:"shares,omitzero"` // every member's share, until the epoch is committed or superseded

	// Commitments are the public Feldman commitments with which members verify their shares.
	Commitments string `json:"commitments,omitzero"`
}

type shareRecord struct {
	Member wire.Baseboard `json:"member"`
	Share  []byte         `json:"share"`
}

// agentRecord is the accepted request to start the sled's agent.
type agentRecord struct {
	Request wire.StartSled `json:"request"`
	Started bool           `json:"started"` // the operator's on-start hook has succeeded
}

type networkRecord struct {
	Generation uint64                  `json:"generation"`
	Config     *wire.RackNetworkConfig `json:"config"`
	Applied    bool                    `json:"written"` // the operator's on-network hook has succeeded
}

// encodeState returns the contents of the state file for s. Equal states have equal encodings.
func encodeState(s *state) ([]byte, error) {
	seed, err := s.key.Reveal()
	if err != nil {
		return nil, fmt.Errorf("reveal exchange key: %w", err)
	}
	r := record{
		Version: recordVersion, Baseboard: s.baseboard, ExchangeSeed: string(seed), RackID: s.rackID, AppliedGeneration: s.appliedGeneration,
		Epochs: []epochRecord{}, RolledBack: s.rolledBack, PendingLeave: s.pendingLeave,
	}
	if s.trial != nil {
		r.Fallback = &s.trial.fallback
	}
	for _, p := range s.epochs {
		r.Epochs = append(r.Epochs, epochRecord{p.config, p.share.Reveal(), sortedKeys(p.keys), p.committed})
	}
	slices.SortFunc(r.Epochs, func(a, b epochRecord) int { return cmp.Compare(a.Config.Epoch, b.Config.Epoch) })
	if c := s.coordination; c != nil {
		r.Coordination = &coordinationRecord{Request: c.request, Config: c.config, Commitments: string(c.commitments)}
		for _, b := range c.request.Members {
			if share, ok := c.shares[b]; ok {
				r.Coordination.Shares = append(r.Coordination.Shares, shareRecord{b, share.Reveal()})
			}
		}
	}
	if s.agent != nil {
		r.Agent = &agentRecord{s.agent.request, s.agent.started}
	}
	if s.network != nil {
		r.Network = &networkRecord{s.network.generation, s.network.config, s.network.applied}
	}
	return json.Marshal(r, json.Deterministic(true))
}

// decodeState parses the output of encodeState. It rejects unknown fields and inconsistent
// contents, so that a damaged or newer file is never loaded with part of its data missing.
func decodeState(data []byte) (*state, error) {
	var header struct {
		Version int `json:"version"`
	}
	if err := json.Unmarshal(data, &header); err != nil {
		return nil, redactDecodeError(err)
	}
	if header.Version != recordVersion {
		return nil, fmt.Errorf("unsupported format version %d: this program supports version %d", header.Version, recordVersion)
	}
	var r record
	if err := json.Unmarshal(data, &r, json.RejectUnknownMembers(true)); err != nil {
		return nil, redactDecodeError(err)
	}
	key, err := quorum.ParseExchangeKey([]byte(r.ExchangeSeed))
	if err != nil {
		return nil, err
	}
	s := newState(r.Baseboard, key)
	s.rackID, s.appliedGeneration, s.rolledBack, s.pendingLeave = r.RackID, r.AppliedGeneration, r.RolledBack, r.PendingLeave
	if r.Fallback != nil {
		s.trial = &trial{fallback: *r.Fallback}
	}
	for _, e := range r.Epochs {
		p, err := e.decode(r.Baseboard)
		if err != nil {
			return nil, fmt.Errorf("epoch %d: %w", e.Config.Epoch, err)
		}
		s.epochs[e.Config.Epoch] = p
	}
	if r.Coordination != nil {
		if s.coordination, err = r.Coordination.decode(); err != nil {
			return nil, fmt.Errorf("coordinated epoch: %w", err)
		}
	}
	if r.Agent != nil {
		s.agent = &agentState{r.Agent.Request, r.Agent.Started}
	}
	if n := r.Network; n != nil {
		s.network = &networkState{n.Generation, n.Config, n.Applied}
	}
	return s, s.validate()
}

// redactDecodeError reduces a JSON error to its location, because the original message may quote a
// secret from the file.
func redactDecodeError(err error) error {
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		return fmt.Errorf("invalid value at %q", string(e.JSONPointer))
	}
	return errors.New("malformed JSON")
}

// decode validates e and converts it to its in-memory form. board identifies this sled, whose share
// e must hold.
func (e epochRecord) decode(board wire.Baseboard) (*epochState, error) {
	if err := e.Config.Validate(); err != nil {
		return nil, err
	}
	share, err := quorum.ParseShare(e.Share)
	if err != nil {
		return nil, err
	}
	if err := e.Config.CheckShare(board, share); err != nil {
		return nil, err
	}
	p := &epochState{config: e.Config, share: share, keys: map[wire.Baseboard]string{}, committed: e.Committed}
	for _, k := range e.Keys {
		if err := quorum.CheckPublicKey(k.Key); err != nil {
			return nil, err
		}
		p.keys[k.Member] = k.Key
	}
	return p, nil
}

// decode validates r and converts it to its in-memory form.
func (r *coordinationRecord) decode() (*coordination, error) {
	if err := checkReconfigure(r.Request); err != nil {
		return nil, err
	}
	c := &coordination{request: r.Request, config: r.Config}
	if r.Config == nil {
		return c, nil
	}
	if err := r.Config.Validate(); err != nil {
		return nil, err
	}
	if len(r.Shares) == 0 {
		return c, nil
	}
	c.shares = map[wire.Baseboard]quorum.Share{}
	for _, s := range r.Shares {
		share, err := quorum.ParseShare(s.Share)
		if err != nil {
			return nil, err
		}
		if err := r.Config.CheckShare(s.Member, share); err != nil {
			return nil, err
		}
		c.shares[s.Member] = share
	}
	if len(c.shares) != len(r.Config.Members) {
		return nil, errors.New("the shares of some members are missing")
	}
	c.commitments = []byte(r.Commitments)
	return c, nil
}

// validate checks that the parts of a decoded state are consistent with each other.
func (s *state) validate() error {
	if err := s.baseboard.Check(); err != nil {
		return fmt.Errorf("baseboard: %w", err)
	}
	needsRack := len(s.epochs) > 0 || s.coordination != nil || s.agent != nil
	if needsRack && !wire.ValidName(s.rackID) {
		return errors.New("the rack ID is missing or invalid")
	}
	for e, p := range s.epochs {
		if p.config.RackID != s.rackID {
			return fmt.Errorf("epoch %d belongs to a different rack", e)
		}
	}
	if c := s.coordination; c != nil && (c.request.RackID != s.rackID || c.config != nil && c.config.RackID != s.rackID) {
		return errors.New("the coordinated epoch belongs to a different rack")
	}
	if s.agent != nil && s.agent.request.Body.RackID != s.rackID {
		return errors.New("the start request belongs to a different rack")
	}
	if s.network != nil && s.network.config == nil || s.trial != nil && (s.network == nil || s.trial.fallback.Config == nil) {
		return errors.New("the network config is missing")
	}
	return nil
}
