package plan

import (
	"errors"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/store"
	"muster/wire"
)

// declaredAgent is one agent's entry in a declaration, the JSON record that holds the desired state
// of all agents (managed programs) of a hive (a managed host).
type declaredAgent struct {
	state  wire.State // "" if the entry is invalid
	config string     // a JSON object, verbatim; "" for none

	// replaces is 0 unless the agent was created in place of a destroyed one of the same name. It
	// is then the last revision of the declaration that held the old agent, and the hive destroys
	// the old agent before it starts the new one.
	replaces uint64
}

// parseDeclaration returns the agents of a declaration, by name. It ignores unknown fields. It
// accepts and rejects the same records as the declare service, which writes them, so that the hive
// applies exactly the state that the service shows to operators.
func parseDeclaration(record []byte) (map[string]declaredAgent, error) {
	var agents map[string]declaredAgent
	// EachMember visits each field of a JSON object.
	err := store.EachMember(record, func(name string, _, value jsontext.Value) error {
		if name != "agents" {
			return nil
		}
		if agents != nil {
			return errors.New("duplicate field \"agents\"")
		}
		agents = map[string]declaredAgent{}
		return store.EachMember(value, func(name string, _, value jsontext.Value) error {
			if _, duplicate := agents[name]; duplicate {
				return errors.New("duplicate agent name")
			}
			agents[name] = parseAgent(value)
			return nil
		})
	})
	return agents, err
}

// parseAgent parses one agent's entry. It returns the zero value unless there is exactly one valid
// "state" field. Other malformed fields, which only manual edits produce, are ignored.
func parseAgent(agent []byte) declaredAgent {
	var d declaredAgent
	states, configs := 0, 0
	err := store.EachMember(agent, func(name string, _, value jsontext.Value) error {
		switch name {
		case "state":
			states++
			return json.Unmarshal(value, &d.state)
		case "config":
			configs++
			if d.config = string(value); value.Kind() != '{' || d.config == "{}" { // not an object, or empty
				d.config = ""
			}
		case wire.Replaces:
			if json.Unmarshal(value, &d.replaces) != nil {
				d.replaces = 0
			}
		}
		return nil
	})
	if err != nil || states != 1 || !d.state.Valid() {
		return declaredAgent{}
	}
	if configs > 1 { // it is ambiguous which one applies
		d.config = ""
	}
	return d
}
