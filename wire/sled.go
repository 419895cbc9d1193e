package wire

import (
	"cmp"
	"strconv"
)

// This file defines the requests that a sled serves. The join function sends them to set up a rack, and
// sleds send some to each other. The messages that carry shares are in package functions/join/quorum.

// Ops of a sled. Their subjects are muster.sled.<part>.<serial>.<op>; see [SledSubject].
const (
	SledIdentity          = "identity"           // returns the sled's [Identity]
	SledReconfigure       = "reconfigure"        // makes the sled the coordinator of an epoch
	SledCoordinatorStatus = "coordinator-status" // returns the coordinator's progress
	SledPrepare           = "prepare"            // gives the sled its share
	SledCommit            = "commit"             // commits a prepared epoch
	SledShare             = "share"              // returns the sled's share to another member
	SledStart             = "start"              // see [StartSled]
	SledNetwork           = "network"            // see [SledNetworkConfig]
	SledReset             = "reset"              // see [SledForget]
	SledRackState         = "rack-state"         // returns what the sled stores of its rack, except its shares
)

// Identity describes a sled and its progress in joining a rack. It is the reply to [SledIdentity],
// and the value with which the sled announces itself in [BucketSleds].
type Identity struct {
	Baseboard Baseboard `json:"baseboard"`
	// ExchangeKey is the public key with which shares are encrypted for this sled. It is a NATS
	// curve key, which begins with "X".
	ExchangeKey string `json:"exchange_key"`
	// RackID is nil if the sled belongs to no rack.
	RackID *string `json:"rack_id" jsonschema:"nullable"`
	// PreparedEpoch and CommittedEpoch are the latest epochs that the sled has prepared and
	// committed, or nil if there are none.
	PreparedEpoch  *uint64 `json:"prepared_epoch" jsonschema:"nullable"`
	CommittedEpoch *uint64 `json:"committed_epoch" jsonschema:"nullable"`
	// Started is true once the sled has executed a [StartSled] request.
	Started bool `json:"started"`
	// NetworkGeneration is the generation of the stored network config, or 0 if there is none.
	NetworkGeneration uint64 `json:"network_generation"`

	// SledID is the ID from the sled's [StartSled] request, if it has one. Older releases set
	// neither it nor the next four fields.
	SledID string `json:"sled_id,omitzero"`
	// ConfirmedGeneration is the generation of the sled's newest config that is not on trial.
	ConfirmedGeneration uint64 `json:"confirmed_generation,omitzero"`
	// TriedGeneration is the generation that the sled has on trial, or last rolled back.
	TriedGeneration uint64 `json:"tried_generation,omitzero"`
	// FailingHook is "start", "network" or "leave" while that hook fails or hangs, and HookError says how.
	FailingHook string `json:"failing_hook,omitzero"`
	HookError   string `json:"hook_error,omitzero"`

	// Slot is the sled's physical position in its rack, if configured.
	Slot *int `json:"slot,omitzero"`
	// Hive is the sled's name as a hive, if its process is also one.
	Hive string `json:"hive,omitzero"`
	// Twin is true if the sled has detected another process with the same part and serial number.
	Twin bool `json:"twin,omitzero"`
	// Clock is the current reading of the sled's clock. It is set only in the reply to a
	// [SledAsker], and only by sleds whose release supports a [SledTrial].
	Clock *SledClock `json:"clock,omitzero"`
}

// SledClock is a reading of the monotonic clock of one sled process. Readings from different
// processes are not comparable.
type SledClock struct {
	Process string `json:"process"` // identifies the process
	MS      int64  `json:"ms"`      // milliseconds
}

// SledAsker is a [SledIdentity] request that also asks for [Identity.Clock]. Its body is an empty
// JSON object, and the header [HeaderAsker] names the sender.
type SledAsker struct {
	// Process is empty if the join function sends the request. A sled that queries its own subject, to
	// detect a duplicate of itself, sets Process to its [SledClock.Process].
	Process string `json:"-"`
}

// Headers returns the NATS headers to send with the request.
func (a SledAsker) Headers() map[string]string {
	return map[string]string{HeaderAsker: cmp.Or(a.Process, Join)}
}

// SledTrial marks a network config as provisional: the sled rolls back unless the operator confirms
// the config in time.
type SledTrial struct {
	// Until is the deadline. It is an absolute time on the sled's own clock, so that a delayed
	// message cannot extend the trial.
	Until SledClock `json:"until"`
	// Back is the config to roll back to: the last confirmed one, including its secrets. The struct
	// tag "empty" permits empty strings inside the config, which count as omitted fields.
	Back RackNetwork `json:"back" empty:"left out"`
}

// StartSled is the request body of [SledStart], which makes the sled run its start hook to launch
// its sled agent, the software that manages the sled locally. The format follows the start request
// of the sled agent in Oxide Computer's racks.
type StartSled struct {
	Generation    uint64        `json:"generation"`     // always 0; unrelated to network generations
	SchemaVersion uint64        `json:"schema_version"` // always 1
	Body          StartSledBody `json:"body"`
}

// StartSledBody holds the settings that Muster assigns to a sled.
type StartSledBody struct {
	ID             string `json:"id"`               // the sled's UUID
	Subnet         Subnet `json:"subnet"`           // the sled's part of the rack's subnet
	UseTrustQuorum bool   `json:"use_trust_quorum"` // always true
	IsLRTQLearner  bool   `json:"is_lrtq_learner"`  // always false; exists only to match Oxide's format
	RackID         string `json:"rack_id"`
}

// Subnet is an IPv6 network.
type Subnet struct {
	Net string `json:"net"` // in CIDR notation
}

// SledNetworkConfig is the request body of [SledNetwork], which gives a sled the rack's network
// config. The reply is a [SledNetworkDone].
type SledNetworkConfig struct {
	Generation uint64             `json:"generation"`
	Config     *RackNetworkConfig `json:"config" empty:"left out"`
	Trial      *SledTrial         `json:"trial,omitzero"` // nil if the config is confirmed

	// RackID and Epoch are preconditions, which are sent as headers: the sled must belong to this
	// rack and must have committed this epoch. A zero value skips the check.
	RackID string `json:"-"`
	Epoch  uint64 `json:"-"`
}

// Headers returns the NATS headers to send with the request.
func (c SledNetworkConfig) Headers() map[string]string {
	return SledEpoch{RackID: c.RackID, Epoch: c.Epoch}.Headers()
}

// SledEpoch holds the rack and epoch to which a request to a sled refers, and encodes them as
// headers. It is the request of [SledCoordinatorStatus]. Fields with a zero value are not sent.
type SledEpoch struct {
	RackID string `json:"-"` // see [HeaderRackID]
	Epoch  uint64 `json:"-"` // see [HeaderEpoch]

	// Answered repeats the timestamp (Unix milliseconds) from the coordinator's previous reply. The
	// coordinator compares it with its clock, to recognize an old, delayed request; see
	// [HeaderAnswered].
	Answered int64 `json:"-"`
}

// Headers returns the NATS headers to send with the request.
func (e SledEpoch) Headers() map[string]string {
	headers := map[string]string{}
	if e.RackID != "" {
		headers[HeaderRackID] = e.RackID
	}
	if e.Epoch != 0 {
		headers[HeaderEpoch] = strconv.FormatUint(e.Epoch, 10)
	}
	if e.Answered != 0 {
		headers[HeaderAnswered] = strconv.FormatInt(e.Answered, 10)
	}
	return headers
}

// SledNetworkDone is the reply to [SledNetwork].
type SledNetworkDone struct {
	Generation uint64 `json:"generation"` // of the config that the sled has stored
}

// SledForget is the request body of [SledReset], which makes a sled erase its data for a rack.
type SledForget struct {
	RackID string `json:"rack_id"`

	// Epoch, which is sent as a header, is the epoch that removed the sled from the rack. A sled
	// that has a later epoch rejects the request. Epoch is 0 if the whole rack is being reset.
	Epoch uint64 `json:"-"`
}

// Headers returns the NATS headers to send with the request.
func (f SledForget) Headers() map[string]string { return SledEpoch{Epoch: f.Epoch}.Headers() }

// SledSubject returns the request subject of one op of the sled b.
func SledSubject(b Baseboard, op string) string {
	return root + ".sled." + b.PartNumber + "." + b.SerialNumber + "." + op
}

// SledKey returns the key of the sled b in [BucketSleds].
func SledKey(b Baseboard) string { return b.PartNumber + "." + b.SerialNumber }

// Sled is the token that follows "muster." in the subjects of sleds. Their NATS micro service is
// named "muster-sled".
const Sled = "sled"
