package join

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"muster/internal/fleet"
	"muster/internal/parallel"
	"muster/runtime/spec"
	"muster/wire"
)

// statusSection defines the "racks" section of muster status and of the board.
var statusSection = &spec.StatusSection{Title: "racks", More: "muster join racks", Ops: []string{"racks", "status"}, Look: summarizeRacks}

// summarizeRacks lists all racks, requests the status of each, and returns the counts and findings.
// It runs in the client, and uses call to send requests to join.
func summarizeRacks(ctx context.Context, call spec.AskOp) (s spec.Summary, err error) {
	for after, more := "", true; more; {
		var page wire.Racks
		if err := call(ctx, "racks", wire.Page{After: after}, &page); err != nil {
			return s, err
		}
		// Get the status of every rack, because a joined rack can have problems too.
		statuses, err := parallel.Map(ctx, page.Racks, func(ctx context.Context, l wire.RackLine) (status wire.RackStatus, err error) {
			if l.Error == "" {
				err = call(ctx, "status", nil, &status, l.Rack)
			}
			return status, err
		})
		if err != nil {
			return s, err
		}
		for i, l := range page.Racks {
			if State(statuses[i].State) != Uninitialized { // skip a rack that was reset after it was listed
				s.Add(classifyRack(l, &statuses[i]))
			}
		}
		for _, u := range page.Unrecorded {
			s.Add(classifyUnrecorded(u))
		}
		after, more = page.Next, page.Next != ""
	}
	return s, nil
}

func adoptAdvice(u wire.UnrecordedRack) string {
	return "recover it under its former name: muster join adopt NAME --rack-id " + u.RackID
}

// classifyUnrecorded reports a rack without a record. One sled cannot recover a secret, and is
// typically left over from a forced reset.
func classifyUnrecorded(u wire.UnrecordedRack) spec.Finding {
	f := spec.Finding{Name: u.RackID, State: "unrecorded", Grade: spec.Faulty, More: "muster join racks"}
	f.Detail = fmt.Sprintf("%d sleds hold shares of a rack that has no record; %s", len(u.Sleds), adoptAdvice(u))
	if len(u.Sleds) == 1 {
		f.Detail = fmt.Sprintf(`sled %s holds a share of a rack that has no record. Start the rack's other sleds, with a new --token if a restore has lost their users. `+
			`Only if the rack was reset, erase the share: muster call %s '{"rack_id":"%s"}'`,
			u.Sleds[0], strings.TrimPrefix(wire.SledSubject(u.Sleds[0], wire.SledReset), "muster."), u.RackID)
	}
	return f
}

// classifyRack converts a rack's list entry and status into a finding. A rack is graded faulty
// unless it is healthy or progressing normally.
func classifyRack(l wire.RackLine, s *wire.RackStatus) spec.Finding {
	f := spec.Finding{Name: l.Rack, More: "muster join status " + l.Rack}
	state, problem := State(s.State), cmp.Or(s.Message, firstProblem(s))
	switch f.State, f.Grade = fleet.GradeRack(s, problem != ""); {
	case l.Error != "":
		f.State, f.Grade, f.Detail = stateUnreadable, spec.Faulty, "its record cannot be read"
	case f.State == fleet.RackHeldUp:
		f.Detail = "in " + s.State + ": " + problem
	case f.Grade != spec.InProgress:
		f.Detail = problem
	case s.Change != nil && s.Change.ConfirmBefore != nil: // the change rolls back unless confirmed in time
		f.Detail = fmt.Sprintf("a network config is on trial; to keep it: muster join confirm %s --generation %d", l.Rack, s.Generation)
	case s.Change != nil:
		f.Detail = s.Change.Kind + " change, in " + s.Change.State
	case state == AwaitingCompletion && len(s.Missing) > 0:
		f.Detail = "verifying its sleds before completion"
	case state == AwaitingCompletion:
		f.Detail = "waiting for: muster join complete " + l.Rack
	default:
		f.Detail = "in " + s.State
	}
	return f
}

// firstProblem describes the first problem that the status lists for a sled, followed by the number
// of further problems. If the status lists none, it uses the errors from starting the sleds' agents
// instead. It returns "" if there are none of those either.
func firstProblem(s *wire.RackStatus) string {
	problems := s.Problems
	if s.Change != nil {
		problems = append(problems, s.Change.Problems...)
	}
	hasProblems := len(problems) > 0
	for _, sled := range s.Sleds {
		if e := sled.StartState.LastError; e != "" && !hasProblems {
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
