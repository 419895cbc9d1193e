// Package insync decides whether a hive runs what is declared for it. Hive status, the fleet
// summary and rollouts all use [Hive.Agent], so they agree.
package insync

import (
	"time"

	"muster/wire"
)

// Cause is the reason why a hive or an agent is not in sync.
type Cause uint8

// Causes. The zero value is not OK, so a result that was never computed does not pass as healthy.
const (
	Silent      Cause = iota // the hive has no recent report
	Unreadable               // the agent's declared state cannot be decoded
	AgentError               // the hive reports an error for the agent
	WrongState               // the reported state is unknown, or is not the declared one
	WrongConfig              // the reported config is not the declared one
	HiveProblem              // the hive reports a problem of its own, such as a duplicate process
	Behind                   // the report is for another revision of the declaration
	OK                       // in sync
)

// Hive is the part of a declaration and a report that applies to all of a hive's agents.
type Hive struct {
	Revision  uint64        // of the declaration
	HasReport bool          // false if the hive never reported
	Follows   uint64        // the declaration revision that the report is for
	Age       time.Duration // since the report arrived
	Problem   string        // [wire.Report.Problem]
}

// Declared is an agent in a declaration.
type Declared struct {
	State      wire.State // "" if it cannot be decoded
	ConfigHash string
	Replaces   uint64 // see [wire.Replaces]
}

// Reported is an agent in a report. The zero value is an agent that the report does not list.
type Reported struct {
	State      wire.State
	ConfigHash string
	Error      string
}

// Check judges the hive apart from its agents. A whole hive is in sync when Check and
// [Hive.Agent], for every declared agent, return OK.
func (h Hive) Check() Cause {
	switch {
	case !h.HasReport || h.Age > wire.ReportStale:
		return Silent
	case h.Problem != "":
		return HiveProblem
	case h.Follows != h.Revision:
		return Behind
	}
	return OK
}

// Agent judges one agent. It never returns Behind: an agent stays in sync while its hive catches
// up with a change to another agent. The config of a destroyed agent is not compared.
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
	return OK
}

// State returns the agent's reported state. It is unknown if the report does not list the agent,
// or describes a destroyed predecessor of the same name.
func (h Hive) State(want Declared, got Reported) wire.State {
	predecessor := want.Replaces != 0 && h.Follows <= want.Replaces && want.Replaces < h.Revision
	if predecessor || got.State == "" {
		return wire.StateUnknown
	}
	return got.State
}
