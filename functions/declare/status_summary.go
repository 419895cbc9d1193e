package declare

import (
	"cmp"
	"context"
	"strings"
	"time"

	"muster/runtime/spec"
	"muster/wire"
)

// statusSummary defines the "hives" section of `muster status` and of the web dashboard. A hive is
// a managed host, and its agents are its workloads. More is the command that shows details, Ops
// lists the operations that the section and the dashboard's pages of hives call, and Look fetches
// the section's data.
var statusSummary = &spec.Glance{
	Title: "hives", More: "muster declare fleet", Ops: []string{"fleet", "search", "status", "view", "history"}, Look: summarize,
}

// summarize calls the fleet op and converts the reply into counts and per-hive findings, which are
// graded Well (healthy), UnderWay (informational) or Wrong (a fault). It runs in the client, not in
// a replica (server process).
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
			{State: wire.HiveOff, N: f.Off, Grade: spec.Wrong},       // "off" means out of sync
			{State: wire.HiveSilent, N: f.Silent, Grade: spec.Wrong}, // no recent report
			{State: "in sync", N: f.InSync, Grade: spec.Well},
		},
	}
	for _, hive := range f.Worst { // the hives that are out of sync or silent; Why says which
		detail := cmp.Or(hive.Error, "it has stopped reporting")
		if agents := strings.Join(hive.Agents, ", "); agents != "" && !strings.HasPrefix(detail, agents+" ") {
			detail = agents + ": " + detail
		}
		s.Findings = append(s.Findings, spec.Finding{
			Name: hive.Hive, State: hive.Why, Grade: spec.Wrong, Since: hive.Since, Detail: detail, More: "muster declare status " + hive.Hive,
		})
	}
	addNotices(&s, f)
	return s, nil
}

// addNotices adds the fleet's notices to a summary. A notice flags something unusual about a hive
// that is neither out of sync nor silent: it runs agents that are not declared, it reports a
// warning, or it reports without having a declaration (desired state).
func addNotices(s *spec.Summary, f wire.Fleet) {
	for _, kind := range []struct {
		notice string
		spec.Count
	}{
		{wire.NoticeRunningUndeclared, spec.Count{State: "with undeclared agents", N: f.RunningUndeclared, Grade: spec.Wrong}},
		{wire.NoticeWarning, spec.Count{State: "with warnings", N: f.Warnings, Grade: spec.UnderWay}},
		{wire.NoticeUndeclared, spec.Count{State: "undeclared", N: f.Undeclared, Grade: spec.UnderWay}},
	} {
		s.Counts = append(s.Counts, kind.Count)
		for _, n := range f.Notices {
			if n.Why != kind.notice {
				continue
			}
			finding := spec.Finding{Name: n.Hive, State: kind.State, Grade: kind.Grade, Detail: n.Warning, More: "muster declare status " + n.Hive}
			if len(n.Agents) > 0 {
				finding.Detail = strings.Join(n.Agents, ", ") + ": " + n.Warning
			}
			s.Findings = append(s.Findings, finding)
		}
	}
}
