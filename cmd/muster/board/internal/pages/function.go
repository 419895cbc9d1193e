package pages

import (
	"context"
	"slices"
	"strings"
	"time"

	"muster/internal/deployment"
	"muster/internal/health"
	"muster/runtime/spec"
	"muster/wire"
)

// maxTimerScan is the largest bucket, in bytes, whose timers the board lists. The registry must read
// all of them to find the soonest, and a page is reloaded every few seconds.
const maxTimerScan = 4 << 20

func loadFunctions(ctx context.Context, src Source, r Route) (Page, error) {
	var list wire.CustomFunctions
	if err := src.Call(ctx, wire.Registry, "list", wire.Page{After: r.after, Limit: listRows}, &list); err != nil {
		return Page{}, err
	}
	s := newList(r, list.Next, "function", "state", "replicas", "versions", "storage", "problems")
	for _, f := range list.Functions {
		s.addRow(link(functions, f.Function), badge(f.State(), gradeFunction(f.State())), number(f.Replicas), lines(f.Versions...), storageOf(f), lines(f.Problems...))
	}
	return Page{Sections: []Section{s}}, nil
}

func gradeFunction(state string) spec.Grade {
	if state == wire.FunctionHealthy {
		return spec.Healthy
	}
	return spec.Faulty
}

func storageOf(f wire.CustomFunction) Cell {
	if f.MaxBytes == 0 {
		return text(health.FormatBytes(f.Bytes))
	}
	return textf("%s of %s", health.FormatBytes(f.Bytes), health.FormatBytes(f.MaxBytes))
}

func loadFunction(ctx context.Context, src Source, r Route) (Page, error) {
	var f wire.FunctionStatus
	if err := src.Call(ctx, wire.Registry, "status", nil, &f, r.Name); err != nil {
		return Page{}, err
	}
	p := Page{State: stateLabel(f.State), Grade: gradeFunction(f.State)}
	summary := Section{Title: "summary"}
	summary.addFact("state", badge(f.State, p.Grade))
	summary.addFact("problems", lines(f.Problems...))
	summary.addFact("replicas", number(f.Replicas))
	if f.Replicas == 0 {
		summary.addFact("last seen", ago(f.LastSeen))
	}
	summary.addFact("versions", text(strings.Join(f.Versions, ", ")))
	summary.addFact("storage", storageOf(f.CustomFunction))
	summary.addFact("waiting triggers", number(f.WaitingTriggers))
	summary.addFact("waiting effects", number(f.WaitingEffects))
	summary.addFact("dead letters", number(f.DeadLetters))
	if f.See != "" {
		summary.Footer = slices.Concat(text("See:"), code(f.See))
	}
	p.Sections = []Section{summary, waitingSection(f)}
	if len(f.StorageUse) > 0 {
		p.Sections = append(p.Sections, storageSection(f.StorageUse))
	}
	if f.Deployment != nil {
		p.Sections = append(p.Sections, deploymentSections(*f.Deployment)...)
	}
	if len(f.Schedules) > 0 {
		s := Section{Title: "schedules", Columns: []string{"schedule", "op", "key", "next tick"}}
		for _, t := range f.Schedules {
			s.addRow(code(t.Schedule), text(t.Op), text(t.Key), dueOf(t))
		}
		p.Sections = append(p.Sections, s)
	}
	p.Sections = append(p.Sections, loadTimers(ctx, src, r.Name, f.Bytes), loadRecordChanges(ctx, src, r.Name))
	return p, nil
}

func waitingSection(f wire.FunctionStatus) Section {
	s := Section{Title: "waiting work", Columns: []string{"kind", "to", "count", "oldest", "state", "last failure"}, Footer: lines(f.Uncounted...)}
	s.Empty = "No waiting work was found."

	for _, w := range f.Waiting {
		state := text("waiting")
		if w.Stalled {
			state = badge("stalled", spec.Faulty)
		}
		s.addRow(text(stateLabel(w.Kind)), text(w.To), number(w.Count), ago(w.Since), state, text(w.Cause))
	}
	return s
}

func storageSection(all []wire.StorageUse) Section {
	s := Section{Title: "storage use", Columns: []string{"kind", "estimated size"}}
	for _, use := range all {
		s.addRow(text(stateLabel(use.Kind)), text(health.FormatBytes(use.Bytes)))
	}
	return s
}

func deploymentSections(d wire.Deployment) []Section {
	nodes := Section{Title: "nodes", Columns: []string{"node", "state", "version", "step"}}
	for _, n := range d.Nodes {
		nodes.addRow(text(n.Node), text(n.State), number(n.Version), text(n.Step))
	}
	versions := Section{Title: "versions", Columns: []string{"version", "deployed", "by", "state"}}
	for _, v := range slices.Backward(d.Versions) {
		var state string
		if v.Number == d.Live {
			state = "live"
		} else if v.RolledBack {
			state = "rolled back"
		}
		versions.addRow(number(v.Number), ago(v.Time), text(v.By), text(state))
	}
	if grants := deployment.Flags(d.Grants); grants != "" {
		versions.Footer = slices.Concat(text("Grants:"), code(grants))
	}
	return []Section{nodes, versions}
}

func dueOf(t wire.FunctionTimer) Cell {
	if t.Error != "" {
		return badge(stateUnreadable, spec.Faulty)
	}
	return text(t.Due.UTC().Format(time.DateTime) + " UTC")
}

func loadTimers(ctx context.Context, src Source, function string, bucketBytes int64) Section {
	s, command := Section{Title: "timers"}, "muster function timers "+function
	if bucketBytes > maxTimerScan {
		s.Footer = slices.Concat(text("The function stores too much for the board to list its timers:"), code(command))
		return s
	}
	s.Columns, s.Empty = []string{"due", "key", "op", "timer or schedule"}, "No timers are waiting."
	var list wire.FunctionTimers
	if err := src.Call(ctx, wire.Registry, "timers", wire.FunctionTimersQuery{Limit: maxChanges}, &list, function); !hasCode(err, wire.RecordNotFound) {
		s.err = err
	}
	for _, t := range list.Timers {
		s.addRow(dueOf(t), text(t.Key), text(t.Op), text(t.Timer+t.Schedule))
	}
	if s.limitRows(list.Waiting, command); list.Function != "" && !list.Complete {
		s.Empty, s.Footer = "", slices.Concat(text("Not all timers could be read in time:"), code(command))
	}
	return s
}

// loadRecordChanges leaves out the records, which hold an application's data, because the board has no login.
func loadRecordChanges(ctx context.Context, src Source, function string) Section {
	s := Section{Title: "recent changes", Columns: []string{"when", "key", "who", "change"}, Empty: "No changes are stored."}
	var history wire.FunctionHistory
	if err := src.Call(ctx, wire.Registry, "history", wire.FunctionHistoryQuery{Limit: maxChanges}, &history, function); !hasCode(err, wire.RecordNotFound) {
		s.err = err
	}
	for _, c := range history.Changes {
		change := "stored"
		if c.Deleted {
			change = "deleted"
		}
		s.addRow(ago(c.Time), text(c.Key), text(c.By), text(change))
	}
	if len(history.Changes) > 0 {
		s.Footer = slices.Concat(text("The records, and older changes:"), code("muster function history "+function))
	}
	return s
}
