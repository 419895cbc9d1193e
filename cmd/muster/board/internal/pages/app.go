package pages

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"muster/internal/fleet"
	"muster/runtime/spec"
	"muster/wire"
)

func appHiveGrade(state string) spec.Grade {
	switch state {
	case wire.AppHiveHealthy:
		return spec.Healthy
	case wire.AppHivePending, wire.AppHiveUnselected, wire.AppHiveDrifted, wire.AppHiveDestroyed, wire.AppHiveHeldBack, wire.AppHiveDrained:
		return spec.InProgress
	}
	return spec.Faulty
}

func versionGrade(state string, appIsDown bool) spec.Grade {
	if state == "good" && appIsDown { // it was good once, which says nothing about today
		return ""
	}
	return map[string]spec.Grade{"good": spec.Healthy, "new": spec.InProgress, "failed": spec.Faulty}[state]
}

// version displays a version number, or nothing for 0.
func version(n int) Cell {
	if n == 0 {
		return nil
	}
	return textf("v%d", n)
}

func loadApps(ctx context.Context, src Source, r Route) (Page, error) {
	var list wire.Apps
	if err := src.Call(ctx, wire.App, "list", wire.Page{After: r.after, Limit: listRows}, &list); err != nil {
		return Page{}, err
	}
	s := newList(r, list.Next, "app", "state", "version", "healthy hives", "detail")
	for _, l := range list.Apps {
		state, grade := fleet.GradeApp(l)
		s.addRow(link(apps, l.App), badge(state, grade), version(l.Version), progress(ratioBar("healthy hives", l.Healthy, l.Hives, grade)), text(l.Message))
	}
	return Page{Sections: []Section{s}}, nil
}

func loadApp(ctx context.Context, src Source, r Route) (Page, error) {
	var status wire.AppStatus
	if err := src.Call(ctx, wire.App, "status", nil, &status, r.Name); err != nil {
		return Page{}, err
	}
	state, grade := fleet.GradeApp(status.AppLine)
	p := Page{State: stateLabel(state), Grade: grade, Message: status.Message, Sections: []Section{appSummary(status)}}
	// A rollout that has brought the newest version to all hives adds nothing to the summary's link.
	settled := status.Version == status.Good && status.State != wire.AppUpdating && status.State != wire.AppRollingBack
	if !settled && wire.ValidName(status.Rollout) {
		var rollout wire.RolloutStatus
		err := src.Call(ctx, wire.Rollout, "status", nil, &rollout, status.Rollout)
		if !hasCode(err, wire.RolloutNotFound) { // not started yet, or removed
			s := rolloutProgress("rollout", rollout)
			s.err = err
			p.Sections = append(p.Sections, s)
		}
	}
	if len(status.Failures) > 0 {
		p.Sections = append(p.Sections, problemHives("failures", status.Failures))
	}
	if p.Sections = append(p.Sections, appHives(status)); len(status.Runs) > 0 {
		p.Sections = append(p.Sections, appRuns(status))
	}
	p.Sections = append(p.Sections, appVersions(status), appChanges(status))
	return p, nil
}

func appSummary(status wire.AppStatus) Section {
	state, grade := fleet.GradeApp(status.AppLine)
	s := Section{Title: "summary", Bars: []Bar{ratioBar("healthy hives", status.Healthy, status.Hives, grade)}}
	s.addFact("state", badge(state, grade))
	if status.Down && status.State != wire.AppDegraded {
		s.addFact("meanwhile", text(stateLabel(status.State)))
	}
	if status.Serving > 0 || status.Down { // an older replica sends neither
		s.addFact("serving hives", number(status.Serving))
	}
	s.addFact("newest version", version(status.Version))
	s.addFact("last good version", version(status.Good))
	if selector := formatLabels(status.Select); selector != "" {
		s.addFact("selector", Cell{{Text: selector, Href: Route{Kind: hives, labelFilter: selector}.URL()}})
	}
	s.addFact("rollout", link(rollouts, status.Rollout))
	s.addFact("owner", text(status.Owner))
	return s
}

func appHives(status wire.AppStatus) Section {
	s := Section{Title: "hives", Columns: []string{"hive", "state", "version", "restarts", "detail"}, Empty: "The app's status lists no hives."}
	for _, a := range status.Agents {
		detail := lines(a.Detail)
		if !strings.Contains(a.Detail, a.LastExit) {
			detail = append(detail, lines("last exit: "+a.LastExit)...)
		}
		s.addRow(link(hives, a.Hive), badge(a.State, appHiveGrade(a.State)), version(a.Version), number(a.Restarts), detail)
	}
	total := 0
	var counts Cell
	for _, state := range slices.Sorted(maps.Keys(status.Counts)) {
		if n := status.Counts[state]; n > 0 {
			total += n
			counts = append(counts, badge(fmt.Sprintf("%d %s", n, state), appHiveGrade(state))...)
		}
	}
	if total > len(s.Rows) {
		s.Footer = slices.Concat(textf("%d of %d hives are listed. In total:", len(s.Rows), total), counts)
	}
	return s
}

func appVersions(status wire.AppStatus) Section {
	s := Section{Title: "versions", Columns: []string{"version", "state", "hives", "created", "by", "config"}, Empty: "The app has no versions."}
	for _, v := range status.Versions {
		s.addRow(version(v.Version), badge(v.State, versionGrade(v.State, status.Down)), number(v.Hives), ago(v.Created), author(v.By),
			config(fmt.Sprintf("config-v%d", v.Version), v.Config))
	}
	return s
}

// appRuns leaves out the commands, because the board has no login.
func appRuns(status wire.AppStatus) Section {
	grades := map[string]spec.Grade{wire.RunSucceeded: spec.Healthy, wire.RunPending: spec.InProgress, wire.RunRunning: spec.InProgress}
	s := Section{Title: "recent runs", Columns: []string{"run", "kind", "state", "hive", "when", "detail"}}
	for _, r := range status.Runs {
		s.addRow(number(r.Run), text(r.Kind), badge(r.State, cmp.Or(grades[r.State], spec.Faulty)), text(r.Hive), ago(r.Created), lines(r.Detail))
	}
	return s
}

func appChanges(status wire.AppStatus) Section {
	s := Section{Title: "recent changes", Columns: []string{"when", "who", "what"}, Empty: "No changes are stored."}
	for _, c := range status.Changes {
		s.addRow(ago(c.Time), author(c.By), text(c.Change))
	}
	return s
}
