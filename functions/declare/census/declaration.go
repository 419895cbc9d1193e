package census

import (
	"muster/internal/fleet"
	"muster/internal/fleet/packed"
	"muster/wire"
)

// Agent holds the fields of a declared agent that the fleet index needs to decide whether it is in sync.
type Agent struct {
	Name   string
	State  wire.State // desired state; "" if the stored state cannot be decoded
	Config string     // hash of the config, not the config itself
	// Replaces is nonzero if the agent was created in place of a destroyed agent of the same name.
	// It is the last revision of the declaration that still held the destroyed agent.
	Replaces uint64
	Needs    string // hive features that the config requires, separated by spaces
}

// Declaration is a hive's declaration in the compact form that the fleet index keeps in memory. The
// zero value stands for a stored declaration that cannot be decoded.
type Declaration struct {
	agents   packed.Declaration // all agents, encoded in one string
	count    int32              // number of agents
	readable bool               // false if the stored declaration cannot be decoded
}

// DeclarationOf builds a Declaration from agents, which must be sorted by name.
func DeclarationOf(agents []Agent) Declaration {
	b := make([]byte, 0, 1024)
	for _, a := range agents {
		desired := fleet.Declared{State: a.State, ConfigHash: a.Config, Replaces: a.Replaces}
		b = packed.Declared{Name: a.Name, Declared: desired, Needs: a.Needs}.Append(b)
	}
	return Declaration{packed.Declaration(b), int32(len(agents)), true}
}
