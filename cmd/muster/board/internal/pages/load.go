package pages

import (
	"context"
	"errors"
	"fmt"

	"muster/cmd/muster/glance"
	"muster/runtime/spec"
	"muster/wire"
)

// Source sends the pages' requests. [glance.Poller] implements it. Every op that a page calls must be
// listed in its function's [spec.StatusSection.Ops], or NATS denies the request.
type Source interface {
	Call(ctx context.Context, function, op string, body, reply any, ids ...string) error
	Outage(ctx context.Context) *glance.Staleness
}

// errStale reports that a reply came from a fleet index that may be out of date.
var errStale = errors.New("the replica that responded cannot read its buckets")

// loader requests the data of a route and builds its page. With the error errStale, it may return
// sections to display if no others are known.
type loader func(context.Context, Source, Route) (Page, error)

var loaders = map[Kind]struct {
	list, object loader
	notFound     wire.Code
}{
	apps:     {loadApps, loadApp, wire.AppNotFound},
	hives:    {loadHives, loadHive, wire.HiveNotDeclared},
	rollouts: {loadRollouts, loadRollout, wire.RolloutNotFound},
	services: {loadServices, loadService, wire.ServiceNotFound},
	racks:    {loadRacks, loadRack, wire.RackNotFound},

	functions: {loadFunctions, loadFunction, wire.RecordNotFound},
}

// load builds the page of r. A missing or corrupt object is a result, so an error always means that
// the state is unknown.
func load(ctx context.Context, src Source, r Route) (Page, error) {
	l := loaders[r.Kind]
	if r.Name == "" {
		return l.list(ctx, src, r)
	}
	p, err := l.object(ctx, src, r)
	switch {
	case hasCode(err, l.notFound):
		return Page{NotFound: true, State: "not found", Message: fmt.Sprintf("No %s has this name. Names are case-sensitive.", r.Kind.singular())}, nil
	case hasCode(err, wire.CorruptRecord):
		return Page{State: stateUnreadable, Grade: spec.Faulty, Message: wire.AsError(err).Message}, nil
	}
	return p, err
}

func hasCode(err error, code wire.Code) bool {
	e, ok := errors.AsType[*wire.Error](err)
	return ok && e.Code == code
}

// newList returns the section for one page of a list, without rows. next is the cursor of the next
// page, or "" on the last one.
func newList(r Route, next string, columns ...string) Section {
	s := Section{Title: "by name", Columns: columns, Empty: fmt.Sprintf("There are no %s.", r.Kind)}
	pageAfter := func(after string) string {
		other := r
		other.after = after
		return other.URL()
	}
	if r.after != "" {
		s.Empty = fmt.Sprintf("There are no more %s.", r.Kind)
		s.Footer = append(s.Footer, Span{Text: "First page", Href: pageAfter("")})
	}
	if next != "" {
		s.Footer = append(s.Footer, Span{Text: "Next page", Href: pageAfter(next)})
	}
	return s
}
