package fleet

import (
	"time"

	"muster/wire"
)

// This file decides whether a hive runs what is declared for it. Hive status, the fleet index, rollouts
// and apps all call [Hive.Agent], so they agree on the meaning of "in sync".

// Cause is the reason why a hive or an agent is not in sync.
type Cause uint8

// Values of Cause. The zero value is Silent rather than InSync, so a result that was never computed
// does not pass as healthy.
const (
	Silent      Cause = iota // the hive has no recent report
	Unreadable               // the agent's declared state cannot be decoded
	AgentError               // the report has an error for the agent
	WrongState               // the reported state is unknown, or is not the declared one
	WrongConfig              // the reported config is not the declared one
	HiveProblem              // the report has a hive-wide problem, such as two hive processes with one name
	Behind                   // the report is for another revision of the declaration
	InSync
)

// Hive holds the fields of a declaration and a report that apply to all of a hive's agents.
type Hive struct {
	Revision  uint64        // current revision of the declaration
	HasReport bool          // false if the hive never reported
	Follows   uint64        // revision of the declaration that the hive was applying when it reported
	Age       time.Duration // time since the report arrived
	Problem   string        // hive-wide error from the report; "" for none
}

// Declared is the desired state of one agent.
type Declared struct {
	State      wire.State // "" if it cannot be decoded
	ConfigHash string
	// Replaces is nonzero if the agent was created in place of a destroyed agent of the same name.
	// It is the last revision of the declaration that still held the destroyed agent.
	Replaces uint64
}

// Reported is the observed state of one agent. The zero value stands for an agent that the report
// does not list.
type Reported struct {
	State      wire.State
	ConfigHash string
	Error      string
}

// Check evaluates the hive-wide conditions and ignores the agents. A whole hive is in sync when
// Check returns InSync and [Hive.Agent] returns InSync for every declared agent.
func (h Hive) Check() Cause {
	switch {
	case !h.HasReport || h.Age > wire.ReportStale:
		return Silent
	case h.Problem != "":
		return HiveProblem
	case h.Follows != h.Revision:
		return Behind
	}
	return InSync
}

// Agent returns the reason why one agent is out of sync, or InSync. It never returns Behind: an agent
// stays in sync while its hive catches up with a change to another agent. The config of a destroyed
// agent is not compared.
func (h Hive) Agent(want Declared, got Reported) Cause {
	switch hive := h.Check(); {
	case hive == Silent:
		return Silent
	case want.State == "":
		return Unreadable
	case got.Error != "":
		return AgentError
	case h.State(want, got) != want.State:
		return WrongState
	case got.ConfigHash != want.ConfigHash && want.State != wire.Destroyed:
		return WrongConfig
	case hive == HiveProblem:
		return HiveProblem
	}
	return InSync
}

// State returns the agent's reported state. It returns wire.StateUnknown if the report does not
// list the agent, or if the report predates the agent's creation and so describes a destroyed agent
// of the same name.
func (h Hive) State(want Declared, got Reported) wire.State {
	// A Replaces value at or above the current revision cannot come from this declaration's history
	// (the declaration may have been copied from another KV bucket), and is ignored.
	predecessor := want.Replaces != 0 && h.Follows <= want.Replaces && want.Replaces < h.Revision
	if predecessor || got.State == "" {
		return wire.StateUnknown
	}
	return got.State
}
