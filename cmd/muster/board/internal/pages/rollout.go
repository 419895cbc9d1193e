package pages

import (
	"cmp"
	"context"

	"muster/internal/fleet"
	"muster/runtime/spec"
	"muster/wire"
)

// rolloutGrade grades a rollout that has made its change, and found it healthy, on done of its hives.
func rolloutGrade(state wire.RolloutStage, done, hives int) spec.Grade {
	grade := fleet.GradeRollout(state)
	// A rollout that ended without finishing needs no attention, but must not look like a success.
	if grade == spec.Healthy && (state != wire.RolloutDone || done < hives) {
		return spec.InProgress
	}
	return grade
}

func loadRollouts(ctx context.Context, src Source, r Route) (Page, error) {
	var list wire.Rollouts
	if err := src.Call(ctx, wire.Rollout, "list", wire.Page{After: r.after, Limit: listRows}, &list); err != nil {
		return Page{}, err
	}
	s := newList(r, list.Next, "rollout", "state", "hives done")
	for _, l := range list.Rollouts {
		if l.Error != "" {
			s.addRow(link(rollouts, l.Rollout), badge(stateUnreadable, spec.Faulty), nil)
			continue
		}
		grade := rolloutGrade(l.State, l.Done, l.Hives)
		s.addRow(link(rollouts, l.Rollout), badge(string(l.State), grade), progress(ratioBar("hives done", l.Done, l.Hives, grade)))
	}
	return Page{Sections: []Section{s}}, nil
}

func loadRollout(ctx context.Context, src Source, r Route) (Page, error) {
	var status wire.RolloutStatus
	if err := src.Call(ctx, wire.Rollout, "status", nil, &status, r.Name); err != nil {
		return Page{}, err
	}
	problems := problemHives("hives with problems", status.Worst)
	problems.Empty = "The rollout lists no hive with a problem."
	if n := status.Failed + status.Off + status.Silent + status.LeftAlone - len(status.Worst); n > 0 && len(status.Worst) > 0 {
		problems.Footer = textf("And %d more.", n)
	}
	s := rolloutProgress("progress", status)
	s.addFact("started by", author(status.By))
	return Page{
		State: stateLabel(string(status.State)), Grade: rolloutGrade(status.State, status.Done, status.Hives), Message: status.Message,
		Sections: []Section{s, problems},
	}, nil
}

// rolloutProgress returns a section with a bar for the hives that are done, and one for each other
// condition that some hive is in.
func rolloutProgress(title string, status wire.RolloutStatus) Section {
	s := Section{Title: title}
	s.addFact("state", badge(string(status.State), rolloutGrade(status.State, status.Done, status.Hives)))
	s.addFact("rollback failed", text(status.RollbackFailure))
	s.addFact("step", number(status.Step))
	s.addFact("waiting for", text(status.WaitingFor))
	for i, bar := range []Bar{
		{"done", status.Done, status.Hives, spec.Healthy},
		{"failed", status.Failed, status.Hives, spec.Faulty},
		{"out of sync", status.Off, status.Hives, spec.Faulty},
		{"silent", status.Silent, status.Hives, spec.Faulty},
		{"skipped", status.LeftAlone, status.Hives, spec.InProgress},
		{"rolled back", status.Back, status.Hives, spec.InProgress},
	} {
		if i == 0 || bar.Done > 0 {
			s.Bars = append(s.Bars, bar)
		}
	}
	return s
}

func problemHives(title string, problems []wire.RolloutHive) Section {
	s := Section{Title: title, Columns: []string{"hive", "state", "problem"}}
	for _, h := range problems {
		grade := cmp.Or(map[string]spec.Grade{"left_alone": spec.InProgress}[h.Why], spec.Faulty)
		s.addRow(link(hives, h.Hive), badge(h.Why, grade), text(h.Error))
	}
	return s
}
