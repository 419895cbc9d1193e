package join

import (
	"cmp"
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"muster/runtime/spec"
	"muster/wire"
)

var glance = &spec.Glance{Title: "racks", More: "muster join racks", Ops: []string{"racks", "status"}, Look: summary}

func summary(ctx context.Context, ask spec.AskOp) (s spec.Summary, err error) {
	for after, more := "", true; more; {
		var page wire.Racks
		if err := ask(ctx, "racks", wire.Page{After: after}, &page); err != nil {
			return s, err
		}
		statuses := make([]wire.RackStatus, len(page.Racks)) // a rack that has joined may have problems, too
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(readers)
		for i, l := range page.Racks {
			if l.Error == "" {
				g.Go(func() error { return ask(ctx, "status", nil, &statuses[i], l.Rack) })
			}
		}
		if err := g.Wait(); err != nil {
			return s, err
		}
		for i, l := range page.Racks {
			if State(statuses[i].State) != Uninitialized { // reset meanwhile
				s.Add(findingOf(l, &statuses[i]))
			}
		}
		after, more = page.Next, page.Next != ""
	}
	return s, nil
}

func findingOf(l wire.RackLine, s *wire.RackStatus) spec.Finding {
	f := spec.Finding{Name: l.Rack, Grade: spec.Wrong, More: "muster join status " + l.Rack}
	state, trouble := State(s.State), cmp.Or(s.Message, troubleOf(s))
	joined := state == Completed || state == Initialized
	switch {
	case l.Error != "":
		f.State, f.Detail = unreadable, "its record cannot be read"
	case state == Failed:
		f.State, f.Detail = "failed", trouble
	case trouble != "" && joined:
		f.State, f.Detail = "in trouble", trouble
	case trouble != "" || state == InvalidMembershipSize:
		f.State, f.Detail = "held up", "in "+s.State+": "+trouble
	case s.Change != nil && s.Change.ConfirmBefore != nil:
		f.State, f.Grade = "changing", spec.UnderWay
		f.Detail = fmt.Sprintf("a network config is on trial; to keep it: muster join confirm %s --generation %d", l.Rack, s.Generation)
	case s.Change != nil:
		f.State, f.Grade, f.Detail = "changing", spec.UnderWay, "its "+s.Change.Kind+", in "+s.Change.State
	case joined:
		f.State, f.Grade = "joined", spec.Well
	case state == AwaitingCompletion && len(s.Missing) > 0:
		f.State, f.Grade, f.Detail = "joining", spec.UnderWay, "verifying its sleds before completion"
	case state == AwaitingCompletion:
		f.State, f.Grade, f.Detail = "joining", spec.UnderWay, "it waits for: muster join complete "+l.Rack
	default:
		f.State, f.Grade, f.Detail = "joining", spec.UnderWay, "in "+s.State
	}
	return f
}

// troubleOf is the first thing that is in the way of a sled; "" for nothing.
func troubleOf(s *wire.RackStatus) string {
	problems := s.Problems
	if s.Change != nil {
		problems = append(problems, s.Change.Problems...)
	}
	said := len(problems) > 0
	for _, sled := range s.Sleds {
		if e := sled.StartState.LastError; e != "" && !said {
			problems = append(problems, wire.SledProblem{Baseboard: sled.Baseboard, Problem: e})
		}
	}
	if len(problems) == 0 {
		return ""
	}
	text := problems[0].Problem
	if sled := problems[0].Baseboard; sled != (wire.Baseboard{}) {
		text = fmt.Sprintf("sled %s: %s", sled, text)
	}
	if len(problems) > 1 {
		text += fmt.Sprintf(" (and %d more)", len(problems)-1)
	}
	return text
}
