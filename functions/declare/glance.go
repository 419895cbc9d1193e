package declare

import (
	"cmp"
	"context"
	"strings"
	"time"

	"muster/runtime/spec"
	"muster/wire"
)

var glance = &spec.Glance{Title: "hives", More: "muster declare fleet", Ops: []string{"fleet"}, Look: summary}

func summary(ctx context.Context, ask spec.AskOp) (spec.Summary, error) {
	var f, again wire.Fleet
	q := wire.HiveQuery{Limit: spec.FindingsMax}
	if err := ask(ctx, "fleet", q, &f); err != nil {
		return spec.Summary{}, err
	}
	if answered := time.Now(); f.Stale { // it may only have been slow to catch up, or another replica sees
		if ask(ctx, "fleet", q, &again) == nil {
			f = again
		} else {
			f.AgeMS += time.Since(answered).Milliseconds()
		}
	}
	s := spec.Summary{
		Age: time.Duration(f.AgeMS) * time.Millisecond, Stale: f.Stale,
		Counts: []spec.Count{
			{State: wire.HiveOff, N: f.Off, Grade: spec.Wrong},
			{State: wire.HiveSilent, N: f.Silent, Grade: spec.Wrong},
			{State: "in sync", N: f.InSync, Grade: spec.Well},
		},
	}
	for _, l := range f.Worst {
		detail := cmp.Or(l.Error, "it has stopped reporting")
		if agents := strings.Join(l.Agents, ", "); agents != "" && !strings.HasPrefix(detail, agents+" ") {
			detail = agents + ": " + detail
		}
		s.Findings = append(s.Findings, spec.Finding{
			Name: l.Hive, State: l.Why, Grade: spec.Wrong, Since: l.Since, Detail: detail, More: "muster declare status " + l.Hive,
		})
	}
	addNotices(&s, f)
	return s, nil
}

// addNotices adds the fleet's notices to a summary. Only undeclared agents need attention.
func addNotices(s *spec.Summary, f wire.Fleet) {
	for _, kind := range []struct {
		why string
		spec.Count
	}{
		{wire.NoticeRunningUndeclared, spec.Count{State: "with undeclared agents", N: f.RunningUndeclared, Grade: spec.Wrong}},
		{wire.NoticeWarning, spec.Count{State: "with warnings", N: f.Warnings, Grade: spec.UnderWay}},
		{wire.NoticeUndeclared, spec.Count{State: "undeclared", N: f.Undeclared, Grade: spec.UnderWay}},
	} {
		s.Counts = append(s.Counts, kind.Count)
		for _, n := range f.Notices {
			if n.Why != kind.why {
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
