package join

import "muster/functions/join/machine"

// State is how far a rack has come. The zero value is no state.
type State = machine.State

// Status is the reply of join.status.
type Status = machine.Status

// The states of a rack, in order.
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
