package declare

import (
	"strings"

	"muster/wire"
)

// This file handles requests that name agents which are not yet in their hive's declaration. d is
// that declaration, and revision is its KV revision, or 0 if it is not stored.

// maxListedAgents is the maximum number of agent names listed in an error or a diagnostic field.
const maxListedAgents = 100

// undeclaredAgents returns the names of the agents in changes that are absent from d. A destroyed
// agent still has an entry, and so counts as declared.
func undeclaredAgents(d *document, changes []change) (names []string) {
	for _, c := range changes {
		if _, found := d.find(c.agent); !found {
			names = append(names, c.agent)
		}
	}
	return names
}

// checkAdded rejects a request that would add an agent without giving it a state, or that would add
// an agent although request.mustExist is set.
func checkAdded(hive string, d *document, revision uint64, request changeSet) error {
	for _, c := range request.changes {
		switch {
		case d.agent(c.agent) != nil:
		case c.state == "":
			return notDeclaredError(hive, d, revision, c.agent, "; a new agent needs a state")
		case request.mustExist:
			return notDeclaredError(hive, d, revision, c.agent, "")
		}
	}
	return nil
}

// notDeclaredError returns HiveNotDeclared if the hive has no declaration. Otherwise it returns
// AgentNotDeclared, with the declared agents in the details. hint is appended to the message.
func notDeclaredError(hive string, d *document, revision uint64, agent, hint string) error {
	if revision == 0 && len(d.agents) == 0 {
		return wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared%s", hive, hint)
	}
	declared := []string{}
	for _, a := range d.agents[:min(len(d.agents), maxListedAgents)] {
		declared = append(declared, a.name)
	}
	return wire.Errorf(wire.AgentNotDeclared, "agent %s is not declared on hive %s%s", agent, hive, hint).With("agents", declared)
}

// encodeAdded returns the JSON object {"added":[names...]}, which is merged into the reply. It
// returns nil if names is empty.
func encodeAdded(names []string) []byte {
	if len(names) == 0 {
		return nil
	}
	return []byte(`{"added":["` + strings.Join(names, `","`) + `"]}`) // validated names need no escaping
}
