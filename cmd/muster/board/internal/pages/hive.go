package pages

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"muster/cmd/muster/glance"
	"muster/cmd/muster/screen"
	"muster/internal/fleet"
	"muster/runtime/spec"
	"muster/wire"
)

// needsAttention is displayed for a hive or an agent whose fault does not put it out of sync.
const needsAttention = "needs attention"

// labelLinks links each label to the list of the hives that have it.
func labelLinks(labels map[string]string) (c Cell) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		label := key + "=" + labels[key]
		c = append(c, Span{Text: label, Href: Route{Kind: hives, labelFilter: label}.URL()})
	}
	return c
}

func loadHives(ctx context.Context, src Source, r Route) (Page, error) {
	labels, err := parseLabels(r.labelFilter)
	if err != nil {
		return Page{}, err
	}
	var found wire.HivesFound
	query := wire.HiveSearch{Name: r.nameFilter, Select: labels, After: r.after, Limit: listRows}
	if err := src.Call(ctx, wire.Declare, "search", query, &found); err != nil {
		return Page{}, err
	}
	s := newList(r, found.Next, "hive", "state", "agents", "labels", "problem")
	for _, h := range found.Hives {
		state := badge(h.State, fleet.GradeHive(h.State))
		if h.Error != "" && fleet.GradeHive(h.State) != spec.Faulty {
			state = append(state, badge(needsAttention, spec.Faulty)...)
		}
		s.addRow(link(hives, h.Hive), state, number(h.Agents), labelLinks(h.Labels), text(h.Error))
	}
	state := fmt.Sprintf("%d in total", found.Total)
	if r.nameFilter != "" || r.labelFilter != "" {
		if state = fmt.Sprintf("%d found", found.Total); found.Total == 0 {
			s.Empty = "No hive matches the filter."
		}
	}
	if found.Stale {
		err = errStale
	}
	return Page{State: state, Sections: []Section{s}}, err
}

// findHive returns a hive's entry in the fleet index, or nil if it has none. The index is the only
// read-only source of labels: permission for declare.label would let the board change them.
func findHive(ctx context.Context, src Source, name string) (*wire.HiveFound, error) {
	// The search matches parts of names. Starting at the name's prefix skips nearly all other matches.
	for query := (wire.HiveSearch{Name: name, After: name[:len(name)-1], Limit: listRows}); ; {
		var found wire.HivesFound
		if err := src.Call(ctx, wire.Declare, "search", query, &found); err != nil {
			return nil, err
		}
		if found.Stale {
			return nil, errStale
		}
		if i := slices.IndexFunc(found.Hives, func(h wire.HiveFound) bool { return h.Hive == name }); i >= 0 {
			return &found.Hives[i], nil
		}
		if query.After = found.Next; found.Next == "" || found.Next > name {
			return nil, nil
		}
	}
}

func loadHive(ctx context.Context, src Source, r Route) (Page, error) {
	var (
		status            wire.HiveStatus
		declaration       wire.Declaration
		found             *wire.HiveFound
		changes           Section
		viewErr, indexErr error
		requests          sync.WaitGroup
	)
	requests.Go(func() { viewErr = src.Call(ctx, wire.Declare, "view", nil, &declaration, r.Name) })
	requests.Go(func() { found, indexErr = findHive(ctx, src, r.Name) })
	requests.Go(func() { changes = loadHistory(ctx, src, r.Name) })
	err := src.Call(ctx, wire.Declare, "status", nil, &status, r.Name)
	requests.Wait()

	labels := Section{Title: "labels", Empty: "The hive has no labels.", err: indexErr}
	if found != nil && len(found.Labels) > 0 {
		labels.Empty, labels.Footer = "", labelLinks(found.Labels)
	}
	if hasCode(err, wire.HiveNotDeclared) {
		// A hive without a declaration still exists if it has reported or has labels.
		details := wire.AsError(err).Details
		if found == nil && details["age_ms"] == nil {
			return Page{}, cmp.Or(indexErr, err)
		}
		p := undeclaredHive(details)
		p.Sections = append(p.Sections, labels, changes)
		return p, nil
	}
	if err != nil {
		return Page{}, err
	}
	agents := agentsSection(status, declaration)
	agents.err = viewErr
	p := declaredHive(status, found)
	p.Sections = append(p.Sections, labels, agents, changes)
	return p, nil
}

// lastReport displays when a report of the given age arrived.
func lastReport(ageMS int64) Cell {
	return ago(time.Now().Add(-time.Duration(ageMS) * time.Millisecond).Round(time.Second))
}

// undeclaredHive builds a page from the details of the error HiveNotDeclared.
func undeclaredHive(details map[string]any) Page {
	p := Page{State: wire.HiveUndeclared, Grade: spec.InProgress, Message: "The hive has no declaration."}
	s, reported := Section{Title: "summary"}, text("never")
	if ageMS, ok := details["age_ms"].(float64); ok {
		reported = lastReport(int64(ageMS))
	}
	s.addFact("last report", reported)
	if agents, _ := details["undeclared"].([]any); len(agents) > 0 {
		p.Grade, p.Message = spec.Faulty, "The hive runs agents, but has no declaration."
		var names Cell
		for _, name := range agents {
			names = append(names, code(fmt.Sprint(name))...)
		}
		s.addFact("undeclared agents", names)
	}
	p.Sections = []Section{s}
	return p
}

// declaredHive builds a page with the hive's state and summary. found may be nil.
func declaredHive(status wire.HiveStatus, found *wire.HiveFound) Page {
	p := Page{State: wire.HiveOff, Message: status.Problem}
	switch {
	case status.AgeMS == nil:
		p.State, p.Message = wire.HiveSilent, "The hive has never reported."
	case status.Stale:
		p.State, p.Message = wire.HiveSilent, "The hive has stopped reporting. Its agents are shown as last reported."
	case status.InSync:
		p.State = wire.HiveInSync
	case found != nil:
		p.Message = cmp.Or(p.Message, found.Error)
	}
	s, reported := Section{Title: "summary"}, text("never")
	s.addFact("state", badge(p.State, fleet.GradeHive(p.State)))
	p.State, p.Grade = stateLabel(p.State), fleet.GradeHive(p.State)
	if n := len(status.Undeclared); n > 0 && status.InSync {
		p.State, p.Grade = "runs "+screen.Count(n, "undeclared agent"), spec.Faulty
	} else if len(status.NeedsAttention) > 0 && status.InSync {
		p.State, p.Grade, p.Message = needsAttention, spec.Faulty, "Crashes or a risk to data: "+truncate(strings.Join(status.NeedsAttention, ", "), maxTextLen)
	}
	if status.AgeMS != nil {
		reported = lastReport(*status.AgeMS)
	}
	s.addFact("last report", reported)
	s.addFact("desired revision", number(status.Revision))
	if seen := status.WantedRevisionSeen; seen != nil {
		s.addFact("reported revision", number(*seen))
	}
	if status.FromStore {
		s.addFact("declaration", text("from the hive's disk cache"))
	}
	p.Sections = []Section{s}
	return p
}

// agentsSection lists a hive's agents, those with problems first.
func agentsSection(status wire.HiveStatus, declaration wire.Declaration) Section {
	s := Section{
		Title: "agents", Empty: "The hive has no agents.",
		Columns: []string{"agent", "state", "desired", "reported", "since", "restarts", "problem", "config"},
	}
	for _, name := range status.Undeclared {
		s.addRow(text(name), badge("undeclared", spec.Faulty), nil, nil, nil, nil, text("the agent runs, but is not declared"), nil)
	}
	rank := func(name string) int {
		if status.Agents[name].InSync && !slices.Contains(status.NeedsAttention, name) {
			return 1
		}
		return 0
	}
	for _, name := range slices.SortedFunc(maps.Keys(status.Agents), func(a, b string) int { return cmp.Or(rank(a)-rank(b), strings.Compare(a, b)) }) {
		a := status.Agents[name]
		var since, restarts Cell
		if a.Observed != nil && a.Reported != wire.StateUnknown && a.Since != nil {
			since = ago(*a.Since)
		}
		if a.Observed != nil && status.AgeMS != nil {
			restarts = number(a.Restarts)
		}
		observed := cmp.Or(a.Observed, &wire.Observed{})
		s.addRow(text(name), agentState(status, name), text(string(a.Wanted)), text(string(a.Reported)), since, restarts,
			lines(a.Error, observed.Notice, describeCrashes(observed), a.Warning), config("config-"+name, declaration.Agents[name].Config))
	}
	s.limitRows(len(s.Rows), "muster declare status "+status.Hive)
	return s
}

func agentState(status wire.HiveStatus, name string) Cell {
	switch {
	case status.Stale:
		return badge("unknown", glance.Unknown)
	case !status.Agents[name].InSync:
		return badge(wire.HiveOff, spec.Faulty)
	case slices.Contains(status.NeedsAttention, name):
		return badge(needsAttention, spec.Faulty)
	}
	return badge(wire.HiveInSync, spec.Healthy)
}

// describeCrashes returns "" for an agent that has not crashed.
func describeCrashes(o *wire.Observed) string {
	var parts []string
	if o.Crashes > 1 {
		parts = append(parts, fmt.Sprintf("crashed %d times in %.0f minutes", o.Crashes, wire.CrashWindow.Minutes()))
	}
	if o.LastExit != "" {
		parts = append(parts, "last exit: "+o.LastExit)
	}
	return strings.Join(parts, "; ")
}
