package resolve

import (
	"cmp"
	"context"

	"muster/internal/fleet"
	"muster/runtime/spec"
	"muster/wire"
)

// statusSummary defines the "services" section of `muster status` and of the board.
var statusSummary = &spec.StatusSection{Title: "services", More: "muster resolve services", Ops: []string{"services", "lookup"}, Look: summarize}

// summarize pages through all services, counts them by status, and adds a finding for each one that
// is not healthy. For a stale service it also calls lookup to get the reason and the age, unless
// the summary already has spec.FindingsMax findings.
func summarize(ctx context.Context, call spec.AskOp) (s spec.Summary, err error) {
	for after, more := "", true; more; {
		var page wire.Services
		if err := call(ctx, "services", wire.Page{After: after}, &page); err != nil {
			return s, err
		}
		for _, line := range page.Services {
			f := findingFor(line)
			var a wire.Answer
			if line.Status == wire.StatusStale && len(s.Findings) < spec.FindingsMax && call(ctx, "lookup", nil, &a, line.Service) == nil {
				f.Since, f.Detail = a.ObservedAt, cmp.Or(a.Reason, f.Detail)
			}
			s.Add(f)
		}
		after, more = page.Next, page.Next != ""
	}
	return s, nil
}

// findingFor grades one service, and explains a fault.
func findingFor(line wire.ServiceLine) spec.Finding {
	f := spec.Finding{Name: line.Service, More: "muster resolve lookup " + line.Service}
	f.State, f.Grade = fleet.GradeService(line.Status, line.Backends)
	switch {
	case line.Error != "":
		f.State, f.Grade, f.Detail = "unreadable", spec.Faulty, "its record cannot be read"
	case line.Status == wire.StatusStale:
		f.Detail = "its backend list is out of date; the last known backends are served"
	case line.Status != wire.StatusFresh:
		f.Detail = "its source (" + line.Source + ") has not answered yet"
	case line.Backends == 0:
		// An outage looks the same as an obsolete service, so this never advises a removal.
		f.Detail = "no backends"
		if line.Source == wire.SourceLeases {
			f.Detail += "; no agent or program is registered"
		} else {
			f.Detail += "; its source (" + line.Source + ") lists none"
		}
	}
	return f
}
