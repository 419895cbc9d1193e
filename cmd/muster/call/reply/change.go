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

// Change describes a change to an agent as lines of the form "old → new": one for its state, if
// that differs, and one for each config field that differs. For a new agent (c.From is nil) the
// config lines show only the new value, and a removed agent (c.To is nil) has no config lines. Long
// values are shortened by [screen.Contrast], unless width is 0.
func Change(c wire.AgentChange, width int) (lines []string) {
	from, to := cmp.Or(c.From, &wire.Agent{State: "(new)"}), cmp.Or(c.To, &wire.Agent{State: "(gone)"})
	if from.State != to.State {
		lines = append(lines, fmt.Sprintf("%s → %s", from.State, to.State))
	}
	if c.To == nil || from.Config == to.Config {
		return lines
	}
	return append(lines, describeDiffs(diffObjects("config", jsontext.Value(from.Config), jsontext.Value(to.Config)), c.From == nil, width)...)
}

// AppChange is like [Change] for the definition of an app. from is nil for a new app.
func AppChange(from *wire.AppApply, to wire.AppApply, width int) []string {
	encode := func(def wire.AppApply) jsontext.Value {
		def.Prune = false            // it is a request, and no part of the definition
		text, _ := json.Marshal(def) // def was decoded from JSON
		return text
	}
	diffs := diffObjects("", encode(*cmp.Or(from, &wire.AppApply{})), encode(to))
	for i := range diffs {
		diffs[i].path = diffs[i].path[len("."):]
	}
	return describeDiffs(diffs, from == nil, width)
}

// describeDiffs returns a line for each difference. If isNew is true, the lines show only the new values.
func describeDiffs(diffs []difference, isNew bool, width int) (lines []string) {
	for _, d := range diffs {
		before, after := screen.Contrast(cmp.Or(d.before, "(none)"), cmp.Or(d.after, "(none)"), width)
		if isNew {
			lines = append(lines, d.path+" "+after)
		} else {
			lines = append(lines, fmt.Sprintf("%s %s → %s", d.path, before, after))
		}
	}
	return lines
}

// difference is a field whose JSON value changes. before or after is "" if the field is absent.
type difference struct{ path, before, after string }

// diffObjects returns the innermost fields in which two JSON objects differ, with path prefixed to
// their dotted paths. It ignores key order and differences in string escapes.
func diffObjects(path string, from, to jsontext.Value) (diffs []difference) {
	var before, after map[string]jsontext.Value
	_, _ = json.Unmarshal(from, &before), json.Unmarshal(to, &after) // an absent config has no fields
	names := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		switch a, b := before[name], after[name]; {
		case a.Kind() == '{' && b.Kind() == '{':
			diffs = append(diffs, diffObjects(path+"."+name, a, b)...)
		case a == nil || b == nil || !agentconfig.Equal(wire.Config(a), wire.Config(b)):
			diffs = append(diffs, difference{path + "." + name, string(a), string(b)})
		}
	}
	return diffs
}
