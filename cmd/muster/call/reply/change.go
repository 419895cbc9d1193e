package reply

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/screen"
	"muster/internal/agentconfig"
	"muster/wire"
)

// Change tells what becomes of an agent: a line for its state and for each member of its config, where they differ. Values are cut to a
// width, unless that is 0.
func Change(c wire.AgentChange, width int) (lines []string) {
	from, to := cmp.Or(c.From, &wire.Agent{State: "(new)"}), cmp.Or(c.To, &wire.Agent{State: "(gone)"})
	if from.State != to.State {
		lines = append(lines, fmt.Sprintf("%s → %s", from.State, to.State))
	}
	if c.To == nil || from.Config == to.Config {
		return lines
	}
	for _, d := range diffObjects("config", jsontext.Value(from.Config), jsontext.Value(to.Config)) {
		was, is := screen.Cut(cmp.Or(d.was, "(none)"), width), screen.Cut(cmp.Or(d.is, "(none)"), width)
		if c.From == nil {
			lines = append(lines, d.path+" "+is)
		} else {
			lines = append(lines, fmt.Sprintf("%s %s → %s", d.path, was, is))
		}
	}
	return lines
}

// difference is a field whose JSON value changes. An absent value is "".
type difference struct{ path, was, is string }

// diffObjects lists the innermost fields in which two objects differ. Key order and escapes don't count.
func diffObjects(path string, from, to jsontext.Value) (all []difference) {
	var was, is map[string]jsontext.Value
	_, _ = json.Unmarshal(from, &was), json.Unmarshal(to, &is) // an absent config has no fields
	names := slices.AppendSeq(slices.Collect(maps.Keys(was)), maps.Keys(is))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		switch a, b := was[name], is[name]; {
		case a.Kind() == '{' && b.Kind() == '{':
			all = append(all, diffObjects(path+"."+name, a, b)...)
		case a == nil || b == nil || !agentconfig.Equal(wire.Config(a), wire.Config(b)):
			all = append(all, difference{path + "." + name, string(a), string(b)})
		}
	}
	return all
}
