package quorum

import (
	"encoding/json"
	"errors"

	"muster/wire"
)

// This file defines the request and reply bodies of the trust quorum protocol. The control plane
// and the sleds send them on the NATS subjects muster.sled.<part>.<serial>.<op>.
//
// The protocol is a two-phase commit. For each epoch, the control plane sends Reconfigure to the
// coordinator. The coordinator sends every member its share of the secret in a Prepare. Once all
// members have acknowledged, the control plane sends each of them a Commit.

// Reconfigure instructs a sled to coordinate an epoch. The sled generates the secret, the shares
// and the configuration, and sends prepare requests until all members have acknowledged or a higher
// epoch supersedes this one.
type Reconfigure struct {
	RackID             string           `json:"rack_id"`
	Epoch              uint64           `json:"epoch"`
	LastCommittedEpoch *uint64          `json:"last_committed_epoch" jsonschema:"nullable"` // nil if no epoch has been committed
	Threshold          int              `json:"threshold"`                                  // shares needed to recover the secret
	Members            []wire.Baseboard `json:"members"`
}

// CoordinatorStatus is a coordinator's progress report, which the control plane polls.
type CoordinatorStatus struct {
	Config        Configuration    `json:"config"`
	AckedPrepares []wire.Baseboard `json:"acked_prepares"`    // members that have stored their share
	Refusals      []Refusal        `json:"refusals,omitzero"` // members that rejected their prepare request

	// Answered is a freshness challenge. A coordinator pauses its prepare requests when the control
	// plane stops polling for this status. A poll that arrives later may be an old one that was
	// delayed in transit, so it does not end the pause. Instead, the coordinator sets Answered to
	// its current Unix time in milliseconds, and resumes when a poll promptly echoes that value in
	// the header wire.HeaderAnswered. Answered is 0 if the coordinator is not waiting for such a
	// poll.
	Answered int64 `json:"answered_ms,omitzero"`
}

// Refusal records why a member rejected its prepare request.
type Refusal struct {
	Member  wire.Baseboard `json:"member"`
	Problem string         `json:"problem"` // code and message of the member's error reply
}

// Prepare delivers a member's share. The share is encrypted to the member's exchange key (a NATS
// curve key) and authenticated with the sender's.
type Prepare struct {
	Config    Configuration `json:"config"`
	Share     string        `json:"share"`      // output of ExchangeKey.Seal, in base64
	SenderKey string        `json:"sender_key"` // the coordinator's public exchange key
	Keys      []MemberKey   `json:"keys"`       // members' public keys, used later to exchange shares

	// Commitments holds the public values with which a member verifies its share, encoded by
	// [Commitments.MarshalText], or "" if the coordinator sent none. It is sent in a header,
	// because the fields of the body are fixed by the wire format.
	Commitments string `json:"-"`
}

// Headers returns the NATS headers to send with the request.
func (p Prepare) Headers() map[string]string {
	if p.Commitments == "" {
		return nil
	}
	return map[string]string{wire.HeaderCommitments: p.Commitments}
}

// CheckShare verifies share against the digest that p.Config lists for member. If p has
// commitments, it also verifies the share and the configuration's threshold against them. The error
// matches [ErrShareMismatch], or [ErrNotMember] if member is not listed.
func (p Prepare) CheckShare(member wire.Baseboard, share Share) error {
	if err := p.Config.CheckShare(member, share); err != nil || p.Commitments == "" {
		return err
	}
	var c Commitments
	if c.UnmarshalText([]byte(p.Commitments)) != nil {
		return ErrShareMismatch
	}
	return c.Check(p.Config.Threshold, share)
}

// MemberKey is a member's public exchange key. In JSON it is the array [baseboard, key].
type MemberKey struct {
	Member wire.Baseboard
	Key    string
}

// Commit instructs a member to make the epoch final. It is sent once all members have acknowledged
// the epoch's prepare request.
type Commit struct {
	RackID string `json:"rack_id"`
	Epoch  uint64 `json:"epoch"`
}

// StatusCommitted is the only value of Committed.Status.
const StatusCommitted = "committed"

// Committed is the reply to a [Commit].
type Committed struct {
	Status string `json:"status"` // always StatusCommitted
}

// ShareRequest is sent by one member to another to obtain that member's share of a committed epoch.
type ShareRequest struct {
	RackID    string         `json:"rack_id"`
	Epoch     uint64         `json:"epoch"`
	Requester wire.Baseboard `json:"requester"`

	Committed bool `json:"-"` // whether the requester has committed Epoch; sent in a header
}

// Headers returns the NATS headers to send with the request. They carry the epoch only if the
// requester has committed it.
func (r ShareRequest) Headers() map[string]string {
	if !r.Committed {
		return nil
	}
	return wire.SledEpoch{Epoch: r.Epoch}.Headers()
}

// SealedShare is the reply to a [ShareRequest]. The share is encrypted to the exchange key that was
// distributed for the requester when the epoch was prepared.
type SealedShare struct {
	Share string `json:"share"`
}

// MarshalJSON encodes k as a [baseboard, key] array.
func (k MemberKey) MarshalJSON() ([]byte, error) { return marshalPair(k.Member, k.Key) }

// UnmarshalJSON decodes a [baseboard, key] array. It rejects an array of any other length, and
// validates the baseboard like [Member.UnmarshalJSON].
func (k *MemberKey) UnmarshalJSON(data []byte) error {
	var pair []json.RawMessage
	if err := json.Unmarshal(data, &pair); err != nil || len(pair) != 2 {
		return errKeyPair
	}
	board, err := decodeBaseboard(pair[0])
	if err != nil {
		return err
	}
	var key string
	if err := json.Unmarshal(pair[1], &key); err != nil {
		return errKeyPair
	}
	*k = MemberKey{Member: board, Key: key}
	return nil
}

var errKeyPair = errors.New("want a two-element array: a baseboard and an exchange key")

// RackState is the reply to [wire.SledRackState]: what a sled stores of its rack, except its shares
// and its private key.
type RackState struct {
	Identity wire.Identity `json:"identity"`
	// Epochs lists the epochs of which the sled holds a share, in ascending order.
	Epochs []HeldEpoch `json:"epochs"`
	// HighestEpoch is the highest epoch that the sled has prepared or coordinated.
	HighestEpoch uint64 `json:"highest_epoch"`
	// Start is nil until the sled has accepted a start request.
	Start *wire.StartSledBody `json:"start,omitzero"`
	// Network is the newest config that is not on trial, including its BGP keys.
	Network *wire.RackNetwork `json:"network,omitzero"`
}

// HeldEpoch is an epoch of which a sled holds a share.
type HeldEpoch struct {
	Config    Configuration `json:"config"`
	Committed bool          `json:"committed"`
}
