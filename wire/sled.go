package wire

import (
	"cmp"
	"strconv"
)

// Sled ops, on muster.sled.<part>.<serial>.<op>.
const (
	SledIdentity          = "identity"
	SledReconfigure       = "reconfigure"
	SledCoordinatorStatus = "coordinator-status"
	SledPrepare           = "prepare"
	SledCommit            = "commit"
	SledShare             = "share"
	SledStart             = "start"
	SledNetwork           = "network"
	SledReset             = "reset"
)

// Identity is what a sled says of itself: the reply of its identity op and its announcement in [BucketSleds].
type Identity struct {
	Baseboard         Baseboard `json:"baseboard"`
	ExchangeKey       string    `json:"exchange_key"` // NATS curve key, X…
	RackID            *string   `json:"rack_id" jsonschema:"nullable"`
	PreparedEpoch     *uint64   `json:"prepared_epoch" jsonschema:"nullable"`
	CommittedEpoch    *uint64   `json:"committed_epoch" jsonschema:"nullable"`
	Started           bool      `json:"started"`
	NetworkGeneration uint64    `json:"network_generation"` // 0: none written

	Slot  *int       `json:"slot,omitzero"`  // where it sits in its rack
	Hive  string     `json:"hive,omitzero"`  // that it is, too
	Twin  bool       `json:"twin,omitzero"`  // another process runs as this sled
	Clock *SledClock `json:"clock,omitzero"` // for a [SledAsker], by a sled that can go back from a trial
}

// SledClock is a time by the steady clock of a sled's process.
type SledClock struct {
	Process string `json:"process"`
	MS      int64  `json:"ms"`
}

// SledAsker asks for a sled's identity with its clock.
type SledAsker struct {
	Process string `json:"-"` // of a sled that asks for its own name; "" of the control plane
}

// Headers are sent with the request.
func (a SledAsker) Headers() map[string]string {
	return map[string]string{HeaderAsker: cmp.Or(a.Process, Join)}
}

// SledTrial puts a network config on trial. Its end is a time by the sled's own clock, so that a message that was held up does not
// prolong it.
type SledTrial struct {
	Until SledClock   `json:"until"`
	Back  RackNetwork `json:"back" empty:"left out"` // the last confirmed config, with its secrets
}

// StartSled starts a sled's agent, with the form of the sled-agent start request it is modelled on.
type StartSled struct {
	Generation    uint64        `json:"generation"`     // 0
	SchemaVersion uint64        `json:"schema_version"` // 1
	Body          StartSledBody `json:"body"`
}

// StartSledBody is what the sled is to be.
type StartSledBody struct {
	ID             string `json:"id"` // of the sled, a UUID
	Subnet         Subnet `json:"subnet"`
	UseTrustQuorum bool   `json:"use_trust_quorum"`
	IsLRTQLearner  bool   `json:"is_lrtq_learner"`
	RackID         string `json:"rack_id"`
}

// Subnet is an IPv6 network of a fixed prefix length.
type Subnet struct {
	Net string `json:"net"`
}

// SledNetworkConfig gives a sled the rack's network config; the reply is a SledNetworkDone.
type SledNetworkConfig struct {
	Generation uint64             `json:"generation"`
	Config     *RackNetworkConfig `json:"config" empty:"left out"`
	Trial      *SledTrial         `json:"trial,omitzero"` // nil: it is confirmed

	// RackID is the rack that the config is of, and Epoch what a sled of it has committed. They travel in headers beside the
	// body; "" and 0 do not say.
	RackID string `json:"-"`
	Epoch  uint64 `json:"-"`
}

// Headers are sent with the request.
func (c SledNetworkConfig) Headers() map[string]string {
	return SledEpoch{RackID: c.RackID, Epoch: c.Epoch}.Headers()
}

// SledEpoch is the rack and epoch that a sled is asked about, where the body does not say: of its coordinator-status and its network.
type SledEpoch struct {
	RackID string `json:"-"`
	Epoch  uint64 `json:"-"`

	Answered int64 `json:"-"` // of coordinator-status: see there; 0 for nothing
}

// Headers are sent with the request.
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

// SledNetworkDone tells which generation the sled has written.
type SledNetworkDone struct {
	Generation uint64 `json:"generation"`
}

// SledForget asks a sled to forget its rack.
type SledForget struct {
	RackID string `json:"rack_id"`

	Epoch uint64 `json:"-"` // that left it out, in a header: a sled that has a later one stays. 0: the rack is reset
}

// Headers are sent with the request.
func (f SledForget) Headers() map[string]string { return SledEpoch{Epoch: f.Epoch}.Headers() }

// SledSubject is the subject of a sled's op.
func SledSubject(b Baseboard, op string) string {
	return root + ".sled." + b.PartNumber + "." + b.SerialNumber + "." + op
}

// SledKey is a sled's key in [BucketSleds].
func SledKey(b Baseboard) string { return b.PartNumber + "." + b.SerialNumber }

// Sled is the name of the micro service of sleds, without "muster-".
const Sled = "sled"
