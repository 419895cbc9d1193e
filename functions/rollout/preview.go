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
	previewGroups = 50
	previewNames  = 5 // of each group
)

// preview groups hives by what a dry run would do to them.
type preview struct {
	wire.RolloutPreview
	groups map[string]int // encoded change to its index in Changes
	room   int            // bytes left for changes
}

func newPreview(room int) *preview {
	return &preview{wire.RolloutPreview{Changes: []wire.RolloutChange{}}, map[string]int{}, room}
}

func (p *preview) add(hive string, f machine.Forecast) {
	group := wire.RolloutChange{Error: f.Why}
	if f.Skip == "" {
		if len(f.Changes) == 0 {
			p.Unchanged++
			return
		}
		group.Agents = map[string]wire.AgentChange{}
		for _, name := range slices.Sorted(maps.Keys(f.Changes)) {
			group.Agents[name] = reduce(f.Changes[name])
			if warning := lint(f.Changes[name].To.Config); warning != "" && group.Warning == "" {
				group.Warning = "agent " + name + ": " + warning
			}
		}
	}
	key := string(machine.Encode(group))
	i, known := p.groups[key]
	if !known {
		if len(key) > p.room || len(p.Changes) >= previewGroups && f.Skip == "" {
			p.Omitted++
			return
		}
		i, p.room = len(p.Changes), p.room-len(key)
		p.groups[key], p.Changes = i, append(p.Changes, group)
	}
	if p.Changes[i].Count++; p.Changes[i].Count <= previewNames {
		p.Changes[i].Hives = append(p.Changes[i].Hives, hive)
	}
}

// lint returns what the runner would say about a config. Only a replica knows the result of a patch.
func lint(config wire.Config) string {
	spec, err := agentconfig.Parse(config)
	if err != nil {
		return err.Error() + "; `muster hive --run` would refuse this config"
	}
	return spec.Warning()
}

// reduce drops the fields that a change keeps, so that hives with different configs and the same
// diff fall into one group.
func reduce(c wire.AgentChange) wire.AgentChange {
	if c.From == nil {
		return c
	}
	from, to := *c.From, *c.To
	from.Config, to.Config = differing(agentconfig.Canonical(from.Config), agentconfig.Canonical(to.Config))
	if from.State == to.State {
		from.State, to.State = "", ""
	}
	if from.Config == to.Config {
		from.Config, to.Config = "", ""
	}
	return wire.AgentChange{From: &from, To: &to}
}

// differing removes the fields that two canonical JSON values have in common.
func differing(a, b wire.Config) (onlyA, onlyB wire.Config) {
	var as, bs map[string]jsontext.Value
	if json.Unmarshal([]byte(a), &as) != nil || json.Unmarshal([]byte(b), &bs) != nil || as == nil || bs == nil {
		return a, b
	}
	for name, value := range as {
		switch other, shared := bs[name]; {
		case !shared:
		case string(value) == string(other):
			delete(as, name)
			delete(bs, name)
		default:
			x, y := differing(wire.Config(value), wire.Config(other))
			as[name], bs[name] = jsontext.Value(x), jsontext.Value(y)
		}
	}
	return wire.Config(machine.Encode(as)), wire.Config(machine.Encode(bs))
}
