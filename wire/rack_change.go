package wire

import "time"

// This file defines changes to a rack that has already joined. A change replaces either the rack's
// set of members or its network config.

// RackMembers is the request body of join.members, which adds, removes or replaces sleds.
type RackMembers struct {
	TrustQuorumPeers []Baseboard `json:"trust_quorum_peers"` // all desired members, in any order
}

// RackConfigure is the request body of join.configure, which starts a network trial: the sleds
// apply the new config, and roll back to the previous one unless join.confirm follows in time.
type RackConfigure struct {
	// RackNetworkConfig is the new config. The struct tag named "empty" makes Muster's request
	// decoder accept empty strings inside the config, which count as omitted fields.
	RackNetworkConfig *RackNetworkConfig `json:"rack_network_config" empty:"left out"`
	// ConfirmWithin is the length of the trial as a Go duration. The default is "5m". With "0s" the
	// config is applied permanently, without a trial.
	ConfirmWithin string `json:"confirm_within,omitempty"`
}

// RackConfirm is the request body of join.confirm, which ends a network trial and makes its config
// permanent.
type RackConfirm struct {
	Generation uint64 `json:"generation"` // from the reply to join.configure
}

// RackAdopt is the request body of join.adopt, which updates or creates a rack's record from what
// its sleds store.
type RackAdopt struct {
	// RackID selects an [UnrecordedRack]. It may be omitted if the rack has a record, or if there is
	// only one unrecorded rack.
	RackID string `json:"rack_id,omitempty"`
	// Force gives up the newest secret if too few sleds respond with a share of it, and continues
	// with the newest epoch of which enough do.
	Force bool `json:"force,omitempty"`
}

// Values of [RackChange.Kind] and [RackChanged.Kind].
const (
	ChangeMembers = "members" // requested with join.members
	ChangeNetwork = "network" // requested with join.configure
)

// RackChange describes a rack's unfinished membership or network change.
type RackChange struct {
	Kind string `json:"kind"` // [ChangeMembers] or [ChangeNetwork]
	// State is the current step, with the same names as the steps of a join ([RackStatus.State]),
	// or "awaiting_confirmation" once every sled has applied the config of a network trial.
	State         string        `json:"state"`
	Generation    uint64        `json:"generation"`              // of the network config in effect
	Members       []Baseboard   `json:"members"`                 // the members after the change
	Missing       []Baseboard   `json:"missing"`                 // sleds that the change is waiting for
	Problems      []SledProblem `json:"problems"`                // why sleds are blocking the change
	ConfirmBefore *time.Time    `json:"confirm_before,omitzero"` // deadline of the network trial, if any
}

// Values of [RackChanged.Outcome].
const (
	OutcomeDone      = "done"       // succeeded
	OutcomeCalledOff = "called_off" // cancelled: the rack has its previous members
	OutcomeWentBack  = "went_back"  // rolled back: the network trial was not confirmed in time
)

// RackChanged describes how a rack's membership or network change ended.
type RackChanged struct {
	Kind       string      `json:"kind"`              // [ChangeMembers] or [ChangeNetwork]
	Outcome    string      `json:"outcome"`           // one of the Outcome constants
	Generation uint64      `json:"generation"`        // of the network config now in effect
	Added      []Baseboard `json:"added,omitempty"`   // new members
	Removed    []Baseboard `json:"removed,omitempty"` // former members
	Time       time.Time   `json:"time"`              // when the change ended
}
