package reply

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/cmd/muster/screen"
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
	var was, is map[string]jsontext.Value
	_, _ = json.Unmarshal([]byte(from.Config), &was), json.Unmarshal([]byte(to.Config), &is) // none has no members
	names := slices.AppendSeq(slices.Collect(maps.Keys(was)), maps.Keys(is))
	slices.Sort(names)
	told := len(lines)
	for _, name := range slices.Compact(names) {
		switch a, b := cmp.Or(string(was[name]), "(none)"), cmp.Or(string(is[name]), "(none)"); {
		case c.From == nil:
			lines = append(lines, fmt.Sprintf("config.%s %s", name, screen.Cut(b, width)))
		case a != b:
			lines = append(lines, fmt.Sprintf("config.%s %s → %s", name, screen.Cut(a, width), screen.Cut(b, width)))
		}
	}
	if len(lines) == told { // a hive carries that out like any other config
		lines = append(lines, "config in another order")
	}
	return lines
}
