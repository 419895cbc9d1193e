package census

import (
	"muster/internal/insync"
	"muster/internal/packed"
	"muster/wire"
)

// Agent is what counts of an agent, in a declaration or in a report.
type Agent struct {
	Name     string
	State    wire.State // "" when it cannot be read
	Config   string     // its hash
	Replaces uint64     // see [wire.Replaces]
	Needs    string     // of a declaration: the features that the config needs, separated by spaces
}

// Declaration is what a hive should run. The zero value is one that cannot be read.
type Declaration struct {
	agents   packed.Declaration
	count    int32
	readable bool
}

// DeclarationOf takes agents in the order of their names.
func DeclarationOf(agents []Agent) Declaration {
	b := make([]byte, 0, 1024)
	for _, a := range agents {
		b = packed.Declared{Name: a.Name, Declared: insync.Declared{State: a.State, ConfigHash: a.Config, Replaces: a.Replaces}, Needs: a.Needs}.Append(b)
	}
	return Declaration{packed.Declaration(b), int32(len(agents)), true}
}
