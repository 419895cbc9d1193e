package declare

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"muster/functions/declare/census"
	"muster/internal/fleet"
	"muster/runtime/spec"
	"muster/wire"
)

// statusSummary defines the "hives" section of `muster status` and the board.
var statusSummary = &spec.StatusSection{
	Title: "hives", More: "muster declare fleet", Ops: []string{"fleet", "search", "status", "view", "history"}, Look: summarize,
}

// summarize calls the fleet op and converts the reply into counts and graded findings. It runs in
// the client, not in a replica.
func summarize(ctx context.Context, call spec.AskOp) (spec.Summary, error) {
	var f, retry wire.Fleet
	q := wire.HiveQuery{Limit: spec.FindingsMax}
	if err := call(ctx, "fleet", q, &f); err != nil {
		return spec.Summary{}, err
	}
	// Retry a stale reply once: the replica may only have been slow to update its in-memory index
	// of the hives, or the retry may reach a replica that is up to date.
	if repliedAt := time.Now(); f.Stale {
		if call(ctx, "fleet", q, &retry) == nil {
			f = retry
		} else {
			f.AgeMS += time.Since(repliedAt).Milliseconds()
		}
	}
	s := spec.Summary{
		Age: time.Duration(f.AgeMS) * time.Millisecond, Stale: f.Stale,
		Counts: []spec.Count{
			{State: wire.HiveSilent, N: f.Silent, Grade: fleet.GradeHive(wire.HiveSilent)},
			{State: wire.HiveOff, N: f.Off, Grade: fleet.GradeHive(wire.HiveOff)},
			{State: "in sync", N: f.InSync, Grade: fleet.GradeHive(wire.HiveInSync)},
		},
	}
	for _, l := range causesFirst(ctx, call, f) {
		finding := spec.Finding{Name: l.Hive, State: l.Why, Grade: fleet.GradeHive(l.Why), Since: l.Since}
		text := cmp.Or(l.Error, "it has stopped reporting; check its host, its network and its muster hive process")
		s.Findings = append(s.Findings, describe(finding, l.Problem, l.ByAgent, l.Agents, text))
	}
	addNotices(&s, f)
	return s, nil
}

// causesFirst returns the hives that are not in sync, starting with those that have stopped
// reporting: the loss of one host often makes the agents of many others fail.
func causesFirst(ctx context.Context, call spec.AskOp, f wire.Fleet) []wire.FleetLine {
	var lost, others []wire.FleetLine
	lines := f.Worst
	// The out-of-sync hives come first in the reply, and may leave no room for the silent ones.
	var rest wire.Fleet
	if f.Silent > 0 && len(lines) < f.Off+f.Silent && call(ctx, "fleet", wire.HiveQuery{After: census.BeforeSilent(), Limit: spec.FindingsMax}, &rest) == nil {
		lines = slices.DeleteFunc(lines, func(l wire.FleetLine) bool {
			return l.Why == wire.HiveSilent || slices.ContainsFunc(rest.Worst, func(r wire.FleetLine) bool { return r.Hive == l.Hive })
		})
		lines = append(lines, rest.Worst...)
	}
	for _, l := range lines {
		if l.Why == wire.HiveSilent && l.Error == "" { // a hive that has never reported has an error
			lost = append(lost, l)
		} else {
			others = append(others, l)
		}
	}
	room := max(spec.FindingsMax/2, spec.FindingsMax-len(others))
	return append(lost[:min(len(lost), room)], others...)
}

// describe completes the finding for a hive. An older replica sends no byAgent, and its text may be
// that of any one of the agents.
func describe(f spec.Finding, problem string, byAgent map[string]string, agents []string, text string) spec.Finding {
	f.More, f.Detail = "muster declare status "+f.Name, text
	switch {
	case len(byAgent) > 0:
		var parts []spec.Part
		if problem != "" {
			parts = append(parts, spec.Part{Text: problem})
		}
		for _, agent := range slices.Sorted(maps.Keys(byAgent)) {
			parts = append(parts, spec.Part{Agent: agent, Text: byAgent[agent]})
		}
		f.Parts, f.Detail = &parts, spec.JoinParts(parts)
	case len(agents) == 1:
		f.Detail = spec.JoinParts([]spec.Part{{Agent: agents[0], Text: text}})
	case len(agents) > 1:
		f.Detail = strings.Join(agents, ", ") + "; one of them: " + text
	}
	return f
}

// addNotices adds the fleet's notices to a summary.
func addNotices(s *spec.Summary, f wire.Fleet) {
	for _, kind := range []struct {
		notice string
		spec.Count
	}{
		{wire.NoticeRunningUndeclared, spec.Count{State: "with undeclared agents", N: f.RunningUndeclared, Grade: spec.Faulty}},
		{wire.NoticeCrashing, spec.Count{State: "with crashes", N: f.Crashing, Grade: spec.Faulty}},
		{wire.NoticeDataAtRisk, spec.Count{State: "with data at risk", N: f.DataAtRisk, Grade: spec.Faulty}},
		{wire.NoticeWarning, spec.Count{State: "with warnings", N: f.Warnings, Grade: spec.InProgress}},
		{wire.NoticeUndeclared, spec.Count{State: "undeclared", N: f.Undeclared, Grade: fleet.GradeHive(wire.HiveUndeclared)}},
	} {
		s.Counts = append(s.Counts, kind.Count)
		for _, n := range f.Notices {
			if n.Why != kind.notice {
				continue
			}
			finding := spec.Finding{Name: n.Hive, State: kind.State, Grade: kind.Grade}
			s.Findings = append(s.Findings, describe(finding, "", n.ByAgent, n.Agents, n.Warning))
		}
	}
}
