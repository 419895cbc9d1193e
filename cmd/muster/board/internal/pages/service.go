package pages

import (
	"context"

	"muster/cmd/muster/glance"
	"muster/internal/fleet"
	"muster/runtime/spec"
	"muster/wire"
)

func loadServices(ctx context.Context, src Source, r Route) (Page, error) {
	var list wire.Services
	if err := src.Call(ctx, wire.Resolve, "services", wire.Page{After: r.after, Limit: listRows}, &list); err != nil {
		return Page{}, err
	}
	s := newList(r, list.Next, "service", "state", "source", "backends")
	for _, l := range list.Services {
		state, backends := badge(fleet.GradeService(l.Status, l.Backends)), number(l.Backends)
		if l.Error != "" {
			state = badge(stateUnreadable, spec.Faulty)
		}
		if l.Error != "" || l.Status == wire.StatusUnresolved {
			backends = text("not known")
		}
		s.addRow(link(services, l.Service), state, text(l.Source), backends)
	}
	return Page{Sections: []Section{s}}, nil
}

func loadService(ctx context.Context, src Source, r Route) (Page, error) {
	var answer wire.Answer
	err := src.Call(ctx, wire.Resolve, "lookup", nil, &answer, r.Name)
	if hasCode(err, wire.NotResolvedYet) {
		return Page{State: wire.StatusUnresolved, Grade: spec.Faulty, Message: wire.AsError(err).Message}, nil
	} else if err != nil {
		return Page{}, err
	}
	p := Page{Message: answer.Reason}
	p.State, p.Grade = fleet.GradeService(answer.Status, len(answer.Backends))
	summary := Section{Title: "summary"}
	summary.addFact("state", badge(p.State, p.Grade))
	summary.addFact("source", text(answer.Source))
	summary.addFact("last confirmed", ago(answer.ObservedAt))
	if !answer.Complete {
		summary.addFact("incomplete", text("some backends could not be resolved"))
	}
	p.Sections = []Section{summary, backendsSection(answer)}
	return p, nil
}

func backendsSection(answer wire.Answer) Section {
	s := Section{Title: "backends", Columns: []string{"backend", "address", "expires"}, Empty: "The service has no backends."}
	isDNS := answer.Source == wire.SourceDNS
	if isDNS {
		s.Columns = append(s.Columns, "priority", "weight")
	}
	if answer.Status != wire.StatusFresh {
		s.Title, s.Empty = "last known backends", "The last known list is empty."
	}
	for _, b := range answer.Backends {
		row := []Cell{text(b.Name), code(b.Address), text("never")}
		if b.ExpiresAt != nil {
			row[2] = text(glance.Clock(*b.ExpiresAt))
		}
		if isDNS {
			row = append(row, number(b.Priority), number(b.Weight))
		}
		s.addRow(row...)
	}
	s.limitRows(len(s.Rows), "muster resolve lookup "+answer.Service)
	return s
}
