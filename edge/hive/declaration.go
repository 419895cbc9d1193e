package hive

import (
	"errors"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/runtime/store"
	"muster/wire"
)

// wish is what a declaration says of an agent.
type wish struct {
	state    wire.State // "" when it cannot be read
	config   string     // a JSON object as it is written, "" for none
	replaces uint64     // the revision that it followed, 0 for none: see [wire.Replaces]
}

// read reads a declaration. It takes and refuses what the function
// declare does, so that what one shows the other carries out; members that we do not know are nobody's matter.
func read(record []byte) (map[string]wish, error) {
	var agents map[string]wish
	err := store.EachMember(record, func(name string, _, value jsontext.Value) error {
		if name != "agents" {
			return nil
		}
		if agents != nil {
			return errors.New("agents is there twice")
		}
		agents = map[string]wish{}
		return store.EachMember(value, func(name string, _, value jsontext.Value) error {
			if _, twice := agents[name]; twice {
				return errors.New("an agent is there twice")
			}
			agents[name] = agentOf(value)
			return nil
		})
	})
	return agents, err
}

// agentOf reads an agent.
func agentOf(agent []byte) wish {
	var d wish
	states, configs := 0, 0
	err := store.EachMember(agent, func(name string, _, value jsontext.Value) error {
		switch name {
		case "state":
			states++
			return json.Unmarshal(value, &d.state)
		case "config":
			configs++
			if d.config = string(value); value.Kind() != '{' || d.config == "{}" { // put there by hand, or none
				d.config = ""
			}
		case wire.Replaces:
			if json.Unmarshal(value, &d.replaces) != nil { // put there by hand: the state counts
				d.replaces = 0
			}
		}
		return nil
	})
	if err != nil || states != 1 || !d.state.Valid() {
		return wish{}
	}
	if configs > 1 { // put there by hand: nobody can say which one counts
		d.config = ""
	}
	return d
}
