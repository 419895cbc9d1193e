package rollout

import (
	"maps"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/functions/rollout/machine"
	"muster/internal/agentconfig"
	"muster/wire"
)

const (
	maxPreviewGroups = 50 // groups of skipped hives are exempt from this limit
	maxNamesPerGroup = 5  // further hives of a group are only counted
)

// preview builds the reply to a dry run of a rollout. It groups hives that would get the same diff,
// or would be skipped for the same reason. Each group is one element of Changes.
type preview struct {
	wire.RolloutPreview
	groups    map[string]int // index into Changes, keyed by the group's JSON without its hives and count
	bytesLeft int            // bytes that further groups may add to Changes
}

// add puts a hive into the group for f, the rollout's predicted effect on that hive. A hive that
// would not change is only counted in Unchanged. If a new group would exceed bytesLeft or
// maxPreviewGroups, the hive is only counted in Omitted.
func (p *preview) add(hive string, f machine.Forecast) {
	group := wire.RolloutChange{Error: f.Why} // Why explains f.Skip; both are "" unless the hive would be skipped
	if f.Skip == "" {
		if len(f.Changes) == 0 {
			p.Unchanged++
			return
		}
		group.Agents = map[string]wire.AgentChange{}
		for _, name := range slices.Sorted(maps.Keys(f.Changes)) {
			group.Agents[name] = minimalDiff(f.Changes[name])
			if warning := lint(f.Changes[name].To.Config); warning != "" && group.Warning == "" {
				group.Warning = "agent " + name + ": " + warning
			}
		}
	}
	key := string(machine.Encode(group))
	i, exists := p.groups[key]
	if !exists {
		if len(key) > p.bytesLeft || len(p.Changes) >= maxPreviewGroups && f.Skip == "" {
			p.Omitted++
			return
		}
		i, p.bytesLeft = len(p.Changes), p.bytesLeft-len(key)
		p.groups[key], p.Changes = i, append(p.Changes, group)
	}
	if p.Changes[i].Count++; p.Changes[i].Count <= maxNamesPerGroup {
		p.Changes[i].Hives = append(p.Changes[i].Hives, hive)
	}
}

// lint returns the error or warning that the runner would report for a config, or "" if there is
// none. The check runs here rather than in the client, because a rollout may patch each hive's
// stored config, and the client does not have the patched result.
func lint(config wire.Config) string {
	spec, err := agentconfig.Parse(config)
	if err != nil {
		return err.Error() + "; `muster hive --run` would reject this config"
	}
	return spec.Warning()
}

// minimalDiff drops the fields that a change leaves as they are, so that hives with different
// configs and the same diff fall into one group.
func minimalDiff(c wire.AgentChange) wire.AgentChange {
	if c.From == nil { // the agent is new
		return c
	}
	from, to := *c.From, *c.To
	from.Config, to.Config = dropCommonFields(agentconfig.Canonical(from.Config), agentconfig.Canonical(to.Config))
	if from.State == to.State {
		from.State, to.State = "", ""
	}
	if from.Config == to.Config {
		from.Config, to.Config = "", ""
	}
	return wire.AgentChange{From: &from, To: &to}
}

// dropCommonFields recursively removes the fields that two JSON objects have in common. It returns
// other values unchanged. Both inputs must be in canonical form, so that equal values have equal
// bytes.
func dropCommonFields(a, b wire.Config) (onlyA, onlyB wire.Config) {
	var fieldsA, fieldsB map[string]jsontext.Value
	if json.Unmarshal([]byte(a), &fieldsA) != nil || json.Unmarshal([]byte(b), &fieldsB) != nil || fieldsA == nil || fieldsB == nil {
		return a, b
	}
	for name, value := range fieldsA {
		switch other, shared := fieldsB[name]; {
		case !shared:
		case string(value) == string(other):
			delete(fieldsA, name)
			delete(fieldsB, name)
		default:
			x, y := dropCommonFields(wire.Config(value), wire.Config(other))
			fieldsA[name], fieldsB[name] = jsontext.Value(x), jsontext.Value(y)
		}
	}
	return wire.Config(machine.Encode(fieldsA)), wire.Config(machine.Encode(fieldsB))
}
