package resolve

import (
	"cmp"
	"context"

	"muster/runtime/spec"
	"muster/wire"
)

var glance = &spec.Glance{Title: "services", More: "muster resolve services", Ops: []string{"services", "lookup"}, Look: summary}

func summary(ctx context.Context, ask spec.AskOp) (s spec.Summary, err error) {
	for after, more := "", true; more; {
		var page wire.Services
		if err := ask(ctx, "services", wire.Page{After: after}, &page); err != nil {
			return s, err
		}
		for _, l := range page.Services {
			f := findingOf(l)
			var a wire.Answer
			if l.Status == wire.StatusStale && len(s.Findings) < spec.FindingsMax && ask(ctx, "lookup", nil, &a, l.Service) == nil {
				f.Since, f.Detail = a.ObservedAt, cmp.Or(a.Reason, f.Detail)
			}
			s.Add(f)
		}
		after, more = page.Next, page.Next != ""
	}
	return s, nil
}

func findingOf(l wire.ServiceLine) spec.Finding {
	f := spec.Finding{Name: l.Service, State: l.Status, Grade: spec.Wrong, More: "muster resolve lookup " + l.Service}
	switch {
	case l.Error != "":
		f.State, f.Detail = "unreadable", "its record cannot be read"
	case l.Status == wire.StatusStale:
		f.Detail = "its backends are the last that were known"
	case l.Status != wire.StatusFresh:
		f.Detail = "its source (" + l.Source + ") has given no answer yet"
	case l.Backends == 0:
		f.State, f.Detail = "empty", "it has no backends"
	default:
		f.Grade = spec.Well
	}
	return f
}
