package pages

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"muster/cmd/muster/glance"
	"muster/functions/join"
	"muster/internal/fleet"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/wire"
)

// rackListRows is less than listRows because each row takes a request, which may probe sleds.
const rackListRows = 20

func loadRacks(ctx context.Context, src Source, r Route) (Page, error) {
	var list wire.Racks
	if err := src.Call(ctx, wire.Join, "racks", wire.Page{After: r.after, Limit: rackListRows}, &list); err != nil {
		return Page{}, err
	}
	// The list does not show the problems of a rack that has joined, so request each status.
	rows, err := parallel.Map(ctx, list.Racks, func(ctx context.Context, l wire.RackLine) ([]Cell, error) {
		if l.Error != "" {
			return []Cell{link(racks, l.Rack), badge(stateUnreadable, spec.Faulty), nil, nil}, nil
		}
		var status wire.RackStatus
		if err := src.Call(ctx, wire.Join, "status", nil, &status, l.Rack); err != nil {
			return nil, err
		}
		rack := newRack(status)
		state, grade := rack.state()
		done, bars := 0, rack.bars()
		for _, bar := range bars {
			if bar.Grade == spec.Healthy {
				done++
			}
		}
		return []Cell{link(racks, l.Rack), badge(state, grade), progress(ratioBar("stages done", done, len(bars), grade)), text(rack.problem())}, nil
	})
	if err != nil {
		return Page{}, err
	}
	s := newList(r, list.Next, "rack", "state", "stages done", "problem")
	s.Rows = rows
	return Page{Sections: []Section{s}}, nil
}

func loadRack(ctx context.Context, src Source, r Route) (Page, error) {
	var status wire.RackStatus
	if err := src.Call(ctx, wire.Join, "status", nil, &status, r.Name); err != nil {
		return Page{}, err
	}
	if join.State(status.State) == join.Uninitialized { // join.status succeeds for any name
		return Page{}, wire.Errorf(wire.RackNotFound, "no rack has this name")
	}
	rack := newRack(status)
	p := Page{Message: rack.problem(), Sections: []Section{rack.progressSection(), rack.sledsSection()}}
	p.State, p.Grade = rack.state()
	if c := status.LastChange; c != nil {
		s := Section{Title: "last change"}
		s.addFact("ended", ago(c.Time))
		s.addFact("changed", text(c.Kind))
		s.addFact("outcome", text(stateLabel(c.Outcome)))
		s.addFact("added", sledNames(c.Added))
		s.addFact("removed", sledNames(c.Removed))
		p.Sections = append(p.Sections, s)
	}
	return p, nil
}

// rack presents a join and a later change alike, because both pass through the same steps.
type rack struct {
	wire.RackStatus
	step     join.State
	members  []wire.Baseboard // as far as the status names them in this step
	missing  []wire.Baseboard // the sleds that the step is waiting for
	problems []wire.SledProblem
}

func newRack(s wire.RackStatus) rack {
	r := rack{RackStatus: s, step: join.State(s.State), missing: s.Missing, problems: slices.Clone(s.Problems)}
	r.members = slices.Concat(s.Members, s.AckedPrepares, s.Missing)
	for _, sled := range s.Sleds {
		r.members = append(r.members, sled.Baseboard)
		if e := sled.StartState.LastError; e != "" {
			r.problems = append(r.problems, wire.SledProblem{Baseboard: sled.Baseboard, Problem: e})
		}
	}
	if c := s.Change; c != nil {
		r.step, r.members, r.missing = join.State(c.State), slices.Clone(c.Members), c.Missing
		r.problems = append(r.problems, c.Problems...)
	}
	slices.SortFunc(r.members, wire.Baseboard.Compare)
	r.members = slices.Compact(r.members)
	return r
}

// problem returns the rack's first problem, or "".
func (r rack) problem() string {
	if r.Message != "" || len(r.problems) == 0 {
		return r.Message
	}
	first := r.problems[0]
	if first.Baseboard == (wire.Baseboard{}) {
		return first.Problem
	}
	return "sled " + first.Baseboard.String() + ": " + first.Problem
}

func (r rack) state() (string, spec.Grade) { return fleet.GradeRack(&r.RackStatus, r.problem() != "") }

// bars counts the sleds that have finished each stage, like `muster watch rack`.
func (r rack) bars() []Bar {
	bars := []Bar{{Label: "shares stored"}, {Label: "epoch committed"}, {Label: "agents started"}, {Label: "network configured"}}
	active := map[join.State]int{ // the position of the active bar, from 1; 0 before the first stage
		join.Preparing: 1, join.Committing: 2, join.StartingAgents: 3, join.ConfiguringNetwork: 4, join.AwaitingConfirmation: 4,
		join.AwaitingCompletion: 5, join.Completed: 5, join.Initialized: 5,
	}[r.step]
	for i := range bars {
		bar := &bars[i]
		bar.Total, bar.Grade = len(r.members), spec.InProgress
		if active > i+1 {
			bar.Done, bar.Grade = bar.Total, spec.Healthy
		} else if active == i+1 {
			bar.Done = max(bar.Total-len(r.missing), 0)
		}
	}
	if r.Change != nil && r.Change.Kind == wire.ChangeNetwork {
		return bars[len(bars)-1:]
	}
	return bars
}

func (r rack) progressSection() Section {
	s := Section{Title: "progress"}
	s.addFact("state", badge(r.state()))
	s.addFact("step", text(stateLabel(string(r.step))))
	if r.Generation != 0 {
		s.addFact("network generation", number(r.Generation))
	}
	if c := r.Change; c != nil {
		s.addFact("changing", text(c.Kind))
		if c.ConfirmBefore != nil {
			s.addFact("rolls back unless confirmed by", text(glance.Clock(*c.ConfirmBefore)))
		}
	}
	if r.step == join.AwaitingCompletion {
		s.addFact("waiting for", code("muster join complete "+r.Rack))
	}
	if len(r.members) > 0 {
		s.Bars = r.bars()
	}
	return s
}

func (r rack) sledsSection() Section {
	type sled struct {
		state    Cell
		subnet   string
		problems []string
	}
	sleds := map[wire.Baseboard]*sled{}
	get := func(b wire.Baseboard) *sled {
		sleds[b] = cmp.Or(sleds[b], &sled{state: text("member")})
		return sleds[b]
	}
	for _, b := range r.members {
		get(b)
	}
	for _, s := range r.Sleds {
		if get(s.Baseboard).subnet = s.Subnet.Net; s.StartState.Type == "started" {
			get(s.Baseboard).state = text("started") // from the record, so no evidence that it runs now
		}
	}
	for _, b := range r.missing {
		get(b).state = badge("pending", spec.InProgress)
	}
	for _, b := range r.Expunged {
		get(b).state = badge("removed, not yet erased", spec.InProgress)
	}
	for _, p := range r.problems {
		if p.Baseboard != (wire.Baseboard{}) {
			s := get(p.Baseboard)
			s.state, s.problems = badge("problem", spec.Faulty), append(s.problems, p.Problem)
		}
	}
	s := Section{Title: "sleds", Columns: []string{"sled", "state", "subnet", "problem"}, Empty: "The rack's status names no sleds in this step."}
	for _, b := range slices.SortedFunc(maps.Keys(sleds), wire.Baseboard.Compare) {
		s.addRow(text(b.String()), sleds[b].state, text(sleds[b].subnet), lines(slices.Compact(sleds[b].problems)...))
	}
	return s
}

func sledNames(sleds []wire.Baseboard) (c Cell) {
	for _, b := range sleds {
		c = append(c, lines(b.String())...)
	}
	return c
}
