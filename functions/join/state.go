package join

import "muster/functions/join/machine"

// State is the stage that a rack has reached in joining a cluster. This file re-exports the types
// and constants of package machine that callers of the join ops need.
type State = machine.State

// Status is the reply of join.status.
type Status = machine.Status

// The states of a rack, in order. Package machine documents the transitions.
const (
	Uninitialized         = machine.Uninitialized
	Requested             = machine.Requested
	Starting              = machine.Starting
	Reconfiguring         = machine.Reconfiguring
	Preparing             = machine.Preparing
	Committing            = machine.Committing
	StartingAgents        = machine.StartingAgents
	ConfiguringNetwork    = machine.ConfiguringNetwork
	AwaitingCompletion    = machine.AwaitingCompletion
	AwaitingConfirmation  = machine.AwaitingConfirmation
	Completed             = machine.Completed
	Initialized           = machine.Initialized
	Failed                = machine.Failed
	InvalidMembershipSize = machine.InvalidMembershipSize
)
