package plan

import (
	"muster/internal/fleet"
	"muster/wire"
)

// declaredAgent is one agent's entry in a declaration.
type declaredAgent struct {
	state  wire.State // "" if the entry is invalid
	config string     // a JSON object, verbatim; "" for none

	// replaces is 0 unless the agent was created in place of a destroyed one of the same name. It
	// is then the last revision of the declaration that held the old agent, and the hive destroys
	// the old agent before it starts the new one.
	replaces uint64
}

// parseDeclaration returns the agents of a declaration, by name. An unreadable one is the zero value.
// So is one that should run with an unreadable config: taking that as no config would stop its process.
func parseDeclaration(record []byte) (map[string]declaredAgent, error) {
	d, err := fleet.DecodeDeclaration(record)
	if err != nil {
		return nil, err
	}
	agents := make(map[string]declaredAgent, len(d.Agents))
	for _, a := range d.Agents {
		stops := a.State == wire.Offline || a.State == wire.Destroyed
		if agents[a.Name] = (declaredAgent{}); a.State != "" && (stops || !a.BadConfig) {
			agents[a.Name] = declaredAgent{a.State, string(a.RawConfig), a.Replaces}
		}
	}
	return agents, nil
}
