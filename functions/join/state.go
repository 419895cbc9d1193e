package join

import "muster/functions/join/machine"

// State is the stage that a rack has reached in joining a cluster. This file re-exports the types
// and constants of package machine that callers of join need.
type State = machine.State

// Status is the reply to the request join.status.
type Status = machine.Status

// The states of a rack. A join passes through them in order up to AwaitingCompletion, and ends in
// Completed; it skips AwaitingConfirmation. Package machine documents the transitions.
const (
	Uninitialized         = machine.Uninitialized // no join was requested
	Requested             = machine.Requested
	Starting              = machine.Starting             // choosing the coordinator
	Reconfiguring         = machine.Reconfiguring        // the coordinator splits the secret into one share per sled
	Preparing             = machine.Preparing            // the sleds store their shares
	Committing            = machine.Committing           // the sleds commit the epoch
	StartingAgents        = machine.StartingAgents       // each sled starts its agent
	ConfiguringNetwork    = machine.ConfiguringNetwork   // the sleds apply the rack's network config
	AwaitingCompletion    = machine.AwaitingCompletion   // waiting for the operator to call complete
	AwaitingConfirmation  = machine.AwaitingConfirmation // after the join: a new network config reverts unless confirmed
	Completed             = machine.Completed
	Initialized           = machine.Initialized           // like Completed, for the first rack of a cluster
	Failed                = machine.Failed                // only a reset of the rack leaves this state
	InvalidMembershipSize = machine.InvalidMembershipSize // too few or too many sleds were requested
)
