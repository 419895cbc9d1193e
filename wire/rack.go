package wire

import "time"

// JoinStarted is the reply of join.start, members, configure and confirm.
type JoinStarted struct {
	Rack       string `json:"rack"`
	ID         string `json:"id"`         // of the join, the same for every correction
	Generation uint64 `json:"generation"` // of the accepted network config
	Changed    bool   `json:"changed"`
}

// RackInitializing is the reply of join.initialize.
type RackInitializing struct {
	Rack string `json:"rack"`
	ID   string `json:"id"`
}

// JoinCompleted is the reply of join.complete.
type JoinCompleted struct {
	BootstoreGeneration uint64 `json:"bootstore_generation,omitzero"` // of the network config that every sled has written; left out for API 1
}

// Statuses of a RackOperation.
const (
	OperationUninitialized        = "uninitialized"
	OperationInitializing         = "initializing"
	OperationInitialized          = "initialized"
	OperationInitializationFailed = "initialization_failed"
	OperationJoinInProgress       = "multirack_join_in_progress"
	OperationJoinCompleted        = "multirack_join_completed"
	OperationJoinFailed           = "multirack_join_failed"
)

// RackOperation is the reply of join.operation.
type RackOperation struct {
	Status  string `json:"status"`
	ID      string `json:"id,omitempty"`
	Step    string `json:"step,omitempty"` // the state, while it is under way
	Message string `json:"message,omitempty"`
}

// RackNetwork is the reply of join.network.
type RackNetwork struct {
	Generation uint64             `json:"generation"`
	Config     *RackNetworkConfig `json:"config"` // secrets redacted
}

// RackReset is the body of join.reset.
type RackReset struct {
	Confirm string `json:"confirm"`         // the rack's name once more
	Force   bool   `json:"force,omitempty"` // also when sleds do not answer; they keep what they have
}

// RackWasReset is the reply of join.reset.
type RackWasReset struct {
	Rack        string      `json:"rack"`
	Unreachable []Baseboard `json:"unreachable,omitempty"` // sleds that were not reset
}

// Racks is the reply of join.racks.
type Racks struct {
	Racks []RackLine `json:"racks"`
	Next  string     `json:"next"`
}

// RackLine is one rack of a list.
type RackLine struct {
	Rack   string `json:"rack"`
	Status string `json:"status"` // as in RackOperation
	ID     string `json:"id"`
	Error  Code   `json:"error_code,omitempty"` // CorruptRecord: the record cannot be read
}

// Sleds is the reply of join.sleds.
type Sleds struct {
	Sleds []SledLine `json:"sleds"`
	Next  string     `json:"next"`
}

// States of a SledLine.
const (
	SledFree     = "free"
	SledPrepared = "prepared"
	SledMember   = "member" // only after its commit
	SledStarted  = "started"
)

// SledLine is one sled of a list.
type SledLine struct {
	Baseboard Baseboard `json:"baseboard"`
	SeenAt    time.Time `json:"seen_at"` // its last announcement's arrival
	RackID    *string   `json:"rack_id" jsonschema:"nullable"`
	Rack      string    `json:"rack,omitzero"` // its name, beside a slot
	State     string    `json:"state"`
	Slot      *int      `json:"slot,omitzero"`
	Error     Code      `json:"error_code,omitempty"` // CorruptRecord: the announcement cannot be read, and state is empty
}

// RackStatus is the reply of join.status, as its callers read it. What a state does not have is absent.
type RackStatus struct {
	State             string        `json:"state"`
	Rack              string        `json:"rack"`
	ID                string        `json:"id,omitempty"`
	Message           string        `json:"message,omitempty"`
	Generation        uint64        `json:"generation,omitempty"`
	WrittenGeneration uint64        `json:"written_generation,omitempty"`
	Missing           []Baseboard   `json:"missing,omitempty"` // are awaited
	Problems          []SledProblem `json:"problems,omitempty"`

	RackID               string            `json:"rack_id,omitempty"`
	Epoch                uint64            `json:"epoch,omitempty"`
	LastCommittedEpoch   *uint64           `json:"last_committed_epoch,omitempty"`
	Members              []Baseboard       `json:"members,omitempty"`
	Threshold            int               `json:"threshold,omitempty"`
	Config               map[string]any    `json:"config,omitempty"`
	AckedPrepares        []Baseboard       `json:"acked_prepares,omitempty"`
	Acked                []Baseboard       `json:"acked,omitempty"`
	CommitCrashTolerance *int              `json:"commit_crash_tolerance,omitempty"`
	TransientErrors      map[string]string `json:"transient_errors,omitempty"`
	FatalErrors          map[string]string `json:"fatal_errors,omitempty"`
	Sleds                []SledStatus      `json:"sleds,omitempty"`

	Change     *RackChange  `json:"change,omitempty"`
	LastChange *RackChanged `json:"last_change,omitempty"`
	Expunged   []Baseboard  `json:"expunged,omitempty"` // were removed, and have not said that they forgot the rack
}

// SledProblem is what is in a sled's way.
type SledProblem struct {
	Baseboard Baseboard `json:"baseboard"`
	Problem   string    `json:"problem"`
}

// SledStatus is how one sled's agent is doing.
type SledStatus struct {
	Baseboard  Baseboard `json:"baseboard_id"`
	ID         string    `json:"sled_id"`
	Subnet     Subnet    `json:"sled_subnet"`
	StartState struct {
		Type      string `json:"type"` // in_progress, started
		LastError string `json:"last_error,omitempty"`
	} `json:"start_state"`
}

// JoinRequest asks to bring a rack into the cluster: with these sleds, whose order means nothing, and this network. It is
// the body of start and of initialize.
type JoinRequest struct {
	TrustQuorumPeers  []Baseboard        `json:"trust_quorum_peers"`
	RackNetworkConfig *RackNetworkConfig `json:"rack_network_config" empty:"left out"`
}
