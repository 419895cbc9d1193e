package wire

import "time"

// RackMembers is the body of join.members: all sleds that the rack is to have, in any order.
type RackMembers struct {
	TrustQuorumPeers []Baseboard `json:"trust_quorum_peers"`
}

// RackConfigure is the body of join.configure.
type RackConfigure struct {
	RackNetworkConfig *RackNetworkConfig `json:"rack_network_config" empty:"left out"`
	ConfirmWithin     string             `json:"confirm_within,omitempty"` // a Go duration, default 5m; 0s is no trial
}

// RackConfirm is the body of join.confirm.
type RackConfirm struct {
	Generation uint64 `json:"generation"`
}

// Kinds of changes of a rack that has joined.
const (
	ChangeMembers = "members"
	ChangeNetwork = "network"
)

// RackChange is a change that is under way.
type RackChange struct {
	Kind          string        `json:"kind"`
	State         string        `json:"state"` // one of a join, or awaiting_confirmation
	Generation    uint64        `json:"generation"`
	Members       []Baseboard   `json:"members"` // once it is done
	Missing       []Baseboard   `json:"missing"` // are awaited
	Problems      []SledProblem `json:"problems"`
	ConfirmBefore *time.Time    `json:"confirm_before,omitzero"` // of a trial
}

// Outcomes of changes.
const (
	OutcomeDone      = "done"
	OutcomeCalledOff = "called_off" // the members are the former ones
	OutcomeWentBack  = "went_back"  // a trial was not confirmed
)

// RackChanged is how a change ended.
type RackChanged struct {
	Kind       string      `json:"kind"`
	Outcome    string      `json:"outcome"`
	Generation uint64      `json:"generation"`
	Added      []Baseboard `json:"added,omitempty"`
	Removed    []Baseboard `json:"removed,omitempty"`
	Time       time.Time   `json:"time"`
}
