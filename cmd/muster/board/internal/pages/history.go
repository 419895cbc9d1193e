package pages

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"muster/wire"
)

const (
	maxChanges        = 10 // revisions in a hive's recent changes
	maxLinesPerChange = 8
)

// loadHistory builds the section with the recent changes to a hive's declaration.
func loadHistory(ctx context.Context, src Source, hive string) Section {
	s := Section{Title: "recent changes", Columns: []string{"when", "who", "revision", "what"}, Empty: "No changes are stored."}
	var history wire.History
	err := src.Call(ctx, wire.Declare, "history", wire.HistoryQuery{Limit: maxChanges}, &history, hive)
	if !hasCode(err, wire.HiveNotDeclared) {
		s.err = err
	}
	for _, change := range history.Changes {
		who := author(change.By)
		if change.By == "" {
			who = text("unknown")
		}
		s.addRow(ago(change.Time), who, number(change.Revision), lines(describeRevision(change)...))
	}
	if history.Next != 0 {
		s.Footer = slices.Concat(text("Older changes:"), code("muster declare history "+hive))
	}
	return s
}

// describeRevision returns a line for each thing that a revision changed.
func describeRevision(change wire.HistoryLine) (what []string) {
	switch {
	case change.Removed:
		return []string{"the hive was removed"}
	case change.Error != "":
		return []string{fmt.Sprintf("the change cannot be shown (%s)", change.Error)}
	case len(change.Agents) == 0:
		return []string{"no agent's state or config changed"}
	}
	for _, name := range slices.Sorted(maps.Keys(change.Agents)) {
		for _, line := range describeAgentChange(change.Agents[name]) {
			what = append(what, name+": "+line)
		}
	}
	if n := len(what) - maxLinesPerChange; n > 1 {
		what = append(what[:maxLinesPerChange], fmt.Sprintf("and %d more", n))
	}
	return what
}

func describeAgentChange(c wire.AgentChange) (what []string) {
	switch {
	case c.To == nil:
		return []string{"removed"}
	case c.From == nil:
		return []string{"added as " + string(c.To.State)}
	case c.From.State != c.To.State:
		what = []string{fmt.Sprintf("%s → %s", c.From.State, c.To.State)}
	}
	if what = append(what, diffConfigs(c.From.Config, c.To.Config, 1)...); len(what) == 0 {
		return []string{"declared again"}
	}
	return what
}
