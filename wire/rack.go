package wire

import "time"

// This file defines the messages with which a rack joins the fleet. During a join the sleds form a
// trust quorum. Each sled then starts its sled agent (see StartSled) and stores the rack's network
// config. The first rack is initialized instead of joined, in the same stages.

// JoinRequest is the request body of join.start and join.initialize. To correct a join that is in
// progress, send join.start again with the new request.
type JoinRequest struct {
	// TrustQuorumPeers lists the rack's 3 to 32 sleds, in any order.
	TrustQuorumPeers []Baseboard `json:"trust_quorum_peers"`
	// RackNetworkConfig is required. The struct tag "empty" permits empty strings inside the
	// config, which count as omitted fields.
	RackNetworkConfig *RackNetworkConfig `json:"rack_network_config" empty:"left out"`
}

// JoinStarted is the reply to join.start. It is also the reply to the requests that change a joined
// rack: join.members for its sleds, join.configure for its network config, and join.confirm, which
// makes a provisional network config permanent.
type JoinStarted struct {
	Rack       string `json:"rack"`
	ID         string `json:"id"`         // identifies the join; corrections do not change it
	Generation uint64 `json:"generation"` // generation of the network config that was accepted
	Changed    bool   `json:"changed"`    // false if the request had no effect
}

// RackInitializing is the reply to join.initialize.
type RackInitializing struct {
	Rack string `json:"rack"`
	ID   string `json:"id"` // identifies the initialization
}

// JoinCompleted is the reply to join.complete, with which the operator ends a join that has reached
// "awaiting_completion".
type JoinCompleted struct {
	// BootstoreGeneration is the generation of the network config that every sled had stored when
	// the join finished. API version 1 omits it.
	BootstoreGeneration uint64 `json:"bootstore_generation,omitzero"`
}

// Values of [RackOperation.Status]. A "multirack join" is the join of a rack to an existing
// cluster.
const (
	OperationUninitialized        = "uninitialized"
	OperationInitializing         = "initializing"
	OperationInitialized          = "initialized"
	OperationInitializationFailed = "initialization_failed"
	OperationJoinInProgress       = "multirack_join_in_progress"
	OperationJoinCompleted        = "multirack_join_completed"
	OperationJoinFailed           = "multirack_join_failed"
)

// RackOperation is the reply to join.operation: a short form of [RackStatus].
type RackOperation struct {
	Status  string `json:"status"`            // one of the Operation constants
	ID      string `json:"id,omitempty"`      // of the join or initialization
	Step    string `json:"step,omitempty"`    // [RackStatus.State], while the operation is in progress
	Message string `json:"message,omitempty"` // see [RackStatus.Message]
}

// RackNetwork is one generation of a rack's network config. It is the reply to join.network.
type RackNetwork struct {
	Generation uint64             `json:"generation"`
	Config     *RackNetworkConfig `json:"config"` // in the reply, BGP keys are "[redacted]"
}

// RackReset is the request body of join.reset, which makes every sled erase the rack's data and
// then deletes the rack.
type RackReset struct {
	// Confirm must repeat the rack's name, as a guard against mistakes.
	Confirm string `json:"confirm"`
	// Force skips sleds that do not respond, instead of failing. Those sleds retain their data.
	Force bool `json:"force,omitempty"`
}

// RackWasReset is the reply to join.reset.
type RackWasReset struct {
	Rack        string      `json:"rack"`
	Unreachable []Baseboard `json:"unreachable,omitempty"` // sleds that [RackReset.Force] skipped
}

// Racks is the reply to join.racks: one page of racks.
type Racks struct {
	Racks []RackLine `json:"racks"`
	Next  string     `json:"next"` // [Page.After] for the next page; "" on the last page
	// Unrecorded is set on the first page only.
	Unrecorded []UnrecordedRack `json:"unrecorded,omitempty"`
}

// UnrecordedRack is a rack that has no record, although sleds hold shares of its secret. A restore
// of an older backup or a forced reset leaves such sleds.
type UnrecordedRack struct {
	RackID string      `json:"rack_id"`
	Sleds  []Baseboard `json:"sleds"` // those that respond
}

// RackLine is one entry of [Racks].
type RackLine struct {
	Rack   string `json:"rack"`
	Status string `json:"status"`               // see [RackOperation.Status]
	ID     string `json:"id"`                   // of the join or initialization
	Error  Code   `json:"error_code,omitempty"` // [CorruptRecord] if the rack's stored state is unreadable
}

// Sleds is the reply to join.sleds: one page of the sleds that have recently announced themselves
// in [BucketSleds].
type Sleds struct {
	Sleds []SledLine `json:"sleds"`
	Next  string     `json:"next"` // [Page.After] for the next page; "" on the last page
}

// Values of [SledLine.State], in the order in which a sled reaches them.
const (
	SledFree     = "free"     // has no share of any rack's secret
	SledPrepared = "prepared" // has stored a share, but has not committed an epoch
	SledMember   = "member"   // has committed an epoch
	SledStarted  = "started"  // has started its sled agent
)

// SledLine is one entry of [Sleds].
type SledLine struct {
	Baseboard Baseboard `json:"baseboard"`
	// SeenAt is when the sled's last announcement arrived.
	SeenAt time.Time `json:"seen_at"`
	// RackID is the id of the sled's rack, or nil if it belongs to none.
	RackID *string `json:"rack_id" jsonschema:"nullable"`
	// Rack is the name of that rack. It is set only if Slot is set.
	Rack string `json:"rack,omitzero"`
	// State is [SledFree], [SledPrepared], [SledMember] or [SledStarted].
	State string `json:"state"`
	// Slot is the sled's physical position in its rack, if the sled announces one.
	Slot *int `json:"slot,omitzero"`
	// Error is [CorruptRecord] if the announcement is unreadable. State is then empty.
	Error Code `json:"error_code,omitempty"`
}

// RackRecord holds the main fields of a rack's stored record, which is the data of its events.
type RackRecord struct {
	RackID     string      `json:"rack_id"`
	State      string      `json:"state"`       // as in [RackStatus]; "completed" once the rack has joined
	Peers      []Baseboard `json:"peers"`       // the member sleds
	RackSubnet string      `json:"rack_subnet"` // an IPv6 /56
	Generation uint64      `json:"generation"`  // of the desired network config
}

// RackStatus is the reply to join.status. Fields that do not apply to the current state are empty.
type RackStatus struct {
	// State passes through "uninitialized", "requested", "starting", "trust_quorum_reconfigure",
	// "trust_quorum_preparing", "trust_quorum_committing", "start_sled_agents",
	// "configuring_network" and "awaiting_completion", and ends as "completed" or "initialized".
	// The error states are "failed" and "invalid_membership_size".
	State             string        `json:"state"`
	Rack              string        `json:"rack"`
	ID                string        `json:"id,omitempty"`                 // of the join or initialization
	Message           string        `json:"message,omitempty"`            // what is wrong with the rack as a whole
	Generation        uint64        `json:"generation,omitempty"`         // of the network config in effect
	WrittenGeneration uint64        `json:"written_generation,omitempty"` // latest that all sleds have stored
	Missing           []Baseboard   `json:"missing,omitempty"`            // sleds that the join is waiting for
	Problems          []SledProblem `json:"problems,omitempty"`           // why sleds are blocking progress

	// The next five fields are set in "trust_quorum_reconfigure" and "trust_quorum_committing".
	RackID             string      `json:"rack_id,omitempty"`              // the rack's id, as stored on its sleds
	Epoch              uint64      `json:"epoch,omitempty"`                // the epoch being set up
	LastCommittedEpoch *uint64     `json:"last_committed_epoch,omitempty"` // nil if there is none yet
	Members            []Baseboard `json:"members,omitempty"`
	Threshold          int         `json:"threshold,omitempty"` // shares needed to recover the secret

	// The next two fields are set in "trust_quorum_preparing".
	Config        map[string]any `json:"config,omitempty"`         // the epoch's trust quorum configuration
	AckedPrepares []Baseboard    `json:"acked_prepares,omitempty"` // sleds that have stored their share

	// Acked lists the sleds that have committed the epoch. It and the next three fields are set in
	// "trust_quorum_committing".
	Acked []Baseboard `json:"acked,omitempty"`
	// CommitCrashTolerance is how many sleds may be lost without losing the secret. A correction of
	// the list of members starts a new epoch, and is accepted only after Threshold plus this many
	// sleds have committed the current one.
	CommitCrashTolerance *int `json:"commit_crash_tolerance,omitempty"`
	// TransientErrors repeats Problems, keyed by [Baseboard.String].
	TransientErrors map[string]string `json:"transient_errors,omitempty"`
	// FatalErrors is part of the API, but Muster always leaves it empty.
	FatalErrors map[string]string `json:"fatal_errors,omitempty"`

	// Sleds is set from "start_sled_agents" on.
	Sleds []SledStatus `json:"sleds,omitempty"`

	// Change is the change of members or network that is in progress after the join, if any.
	Change *RackChange `json:"change,omitempty"`
	// LastChange is the last such change that has ended.
	LastChange *RackChanged `json:"last_change,omitempty"`
	// Expunged lists removed sleds that have not yet confirmed that they erased the rack's data.
	Expunged []Baseboard `json:"expunged,omitempty"`
}

// SledProblem describes why a sled is blocking progress, for example because it does not respond or
// belongs to another rack.
type SledProblem struct {
	Baseboard Baseboard `json:"baseboard"`
	Problem   string    `json:"problem"`
}

// SledStatus is the progress of starting one sled's agent.
type SledStatus struct {
	Baseboard  Baseboard `json:"baseboard_id"`
	ID         string    `json:"sled_id"`     // a UUID that Muster assigned to the sled
	Subnet     Subnet    `json:"sled_subnet"` // the sled's part of the rack's subnet
	StartState struct {
		Type      string `json:"type"`                 // "in_progress" or "started"
		LastError string `json:"last_error,omitempty"` // why the last attempt to start failed
	} `json:"start_state"`
}
