package declare

import (
	"muster/wire"
)

// shownAgents is how many agents an error names at most.
const shownAgents = 100

// missing are the agents of changes that are not declared. One that is destroyed is.
func missing(d *document, changes []change) (names []string) {
	for _, c := range changes {
		if _, found := d.find(c.agent); !found {
			names = append(names, c.agent)
		}
	}
	return names
}

// checkAdded refuses a request that would add an agent without a state, or may not add any.
func checkAdded(hive string, d *document, revision uint64, wanted wish) error {
	for _, c := range wanted.changes {
		switch {
		case d.agent(c.agent) != nil:
		case c.state == "":
			return notDeclared(hive, d, revision, c.agent, "; a new agent needs a state")
		case wanted.existing:
			return notDeclared(hive, d, revision, c.agent, "")
		}
	}
	return nil
}

// notDeclared refuses a change of agents that are not there, and tells which ones are.
func notDeclared(hive string, d *document, revision uint64, agent, hint string) error {
	if revision == 0 && len(d.agents) == 0 {
		return wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared%s", hive, hint)
	}
	there := []string{}
	for _, a := range d.agents[:min(len(d.agents), shownAgents)] {
		there = append(there, a.name)
	}
	return wire.Errorf(wire.AgentNotDeclared, "agent %s is not declared on hive %s%s", agent, hive, hint).With("agents", there)
}

// noteAdded is what a reply tells of agents that were not there before.
func noteAdded(names []string) []byte {
	if len(names) == 0 {
		return nil
	}
	b := []byte(`{"added":[`)
	for i, name := range names { // a name needs no escapes
		if i > 0 {
			b = append(b, ',')
		}
		b = append(append(append(b, '"'), name...), '"')
	}
	return append(b, `]}`...)
}
