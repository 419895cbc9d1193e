package census

import (
	"encoding/binary"

	"muster/internal/insync"
	"muster/wire"
)

// Agent is what counts of an agent, in a declaration or in a report.
type Agent struct {
	Name     string
	State    wire.State // "" when it cannot be read
	Config   string     // its hash
	Replaces uint64     // see [wire.Replaces]
	Needs    string     // of a declaration: the features that the config needs, separated by spaces

	since   int64  // of a report, in Unix ns; 0: not known
	fault   string // of a report
	warning string // of a report
}

func (a Agent) declared() insync.Declared {
	return insync.Declared{State: a.State, ConfigHash: a.Config, Replaces: a.Replaces}
}

func (a Agent) reported() insync.Reported {
	return insync.Reported{State: a.State, ConfigHash: a.Config, Error: a.fault}
}

// Declaration is what a hive should run. The zero value is one that cannot be read.
type Declaration struct {
	agents   packed
	count    int32
	readable bool
}

// DeclarationOf takes agents in the order of their names.
func DeclarationOf(agents []Agent) Declaration {
	return Declaration{pack(agents), int32(len(agents)), true}
}

// packed is agents in a fifth of the room, and without pointers for the collector to follow.
type packed string

func pack(agents []Agent) packed {
	b := make([]byte, 0, 1024)
	for _, a := range agents {
		for _, text := range [...]string{a.Name, string(a.State), a.Config, a.Needs, a.fault, a.warning} {
			b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
		}
		b = binary.AppendUvarint(binary.AppendUvarint(b, a.Replaces), uint64(a.since))
	}
	return packed(b)
}

// next takes the first agent off.
func (p *packed) next() Agent {
	return Agent{
		Name: p.text(), State: wire.State(p.text()), Config: p.text(), Needs: p.text(), fault: p.text(), warning: p.text(),
		Replaces: p.number(), since: int64(p.number()),
	}
}

// find takes agents off up to one of a name.
func (p *packed) find(name string) (Agent, bool) {
	for rest := *p; rest != ""; *p = rest {
		if a := rest.next(); a.Name >= name {
			return a, a.Name == name
		}
	}
	return Agent{}, false
}

func (p *packed) number() uint64 {
	n, size := binary.Uvarint([]byte((*p)[:min(len(*p), binary.MaxVarintLen64)]))
	*p = (*p)[size:]
	return n
}

func (p *packed) text() string {
	n := p.number()
	text := (*p)[:n]
	*p = (*p)[n:]
	return string(text)
}
