package join

import "muster/functions/join/machine"

// State is the stage that a rack, a group of servers called sleds, has reached in joining a
// cluster. This file re-exports the types and constants of package machine (the state machine) that
// callers of the join service need.
type State = machine.State

// Status is the reply to the request join.status.
type Status = machine.Status

// The states of a rack. A join passes through them in order up to AwaitingCompletion, and ends in
// Completed; it skips AwaitingConfirmation. Package machine documents the transitions.
const (
	Uninitialized         = machine.Uninitialized // no join was requested
	Requested             = machine.Requested
	Starting              = machine.Starting             // choosing the coordinator, the sled that generates the rack's secret
	Reconfiguring         = machine.Reconfiguring        // the coordinator splits the secret into one share per sled
	Preparing             = machine.Preparing            // the sleds store their shares
	Committing            = machine.Committing           // the sleds make their shares final
	StartingAgents        = machine.StartingAgents       // each sled launches its workload
	ConfiguringNetwork    = machine.ConfiguringNetwork   // the sleds apply the rack's network config
	AwaitingCompletion    = machine.AwaitingCompletion   // waiting for the operator to call complete
	AwaitingConfirmation  = machine.AwaitingConfirmation // after the join: a new network config reverts unless confirmed
	Completed             = machine.Completed
	Initialized           = machine.Initialized           // like Completed, for the first rack of a cluster
	Failed                = machine.Failed                // only a reset of the rack leaves this state
	InvalidMembershipSize = machine.InvalidMembershipSize // too few or too many sleds were requested
)
