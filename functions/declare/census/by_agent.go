package census

import (
	"maps"
	"slices"
	"strings"

	"muster/wire"
)

// byAgent maps some agents of one hive to what is wrong with each.
type byAgent map[string]string

// add records an agent, unless the limit of a listing is reached.
func (b byAgent) add(agent, text string) (added bool) {
	if added = len(b) < wire.FleetAgentsMax; added {
		b[truncate(agent)] = truncate(text)
	}
	return added
}

// String returns the text that all agents share, or else each agent's text after its name, so that
// no agent appears to have another's error.
func (b byAgent) String() string {
	if texts := slices.Compact(slices.Sorted(maps.Values(b))); len(texts) == 1 {
		return texts[0]
	}
	var parts []string
	for _, agent := range slices.Sorted(maps.Keys(b)) {
		parts = append(parts, agent+": "+b[agent])
	}
	return truncate(strings.Join(parts, "; "))
}
