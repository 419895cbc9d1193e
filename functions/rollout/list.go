package rollout

import (
	"cmp"
	"context"
	"slices"

	"muster/runtime/spec"
	"muster/wire"
)

// lineSize is the most that a line of a list takes in a reply, in bytes.
const lineSize = 160

func (f *function) list(ctx context.Context, r *spec.Request[wire.Page]) (any, error) {
	limit, err := spec.CheckPage(r.Body, 1)
	if err != nil {
		return nil, err
	}
	lines, err := f.lines(ctx)
	if err != nil {
		return nil, err
	}
	var page wire.Rollouts
	if r.Body.After == "" {
		page.Summary = summaryOf(lines)
	}
	limit = max(min(limit, f.Rollouts.MaxValue()/lineSize-spec.FindingsMax), 1)
	if page.Rollouts = slices.DeleteFunc(lines, func(l wire.RolloutLine) bool { return l.Rollout <= r.Body.After }); len(page.Rollouts) > limit {
		page.Rollouts, page.Next = page.Rollouts[:limit], page.Rollouts[limit-1].Rollout
	}
	return page, nil
}

// lines lists all rollouts in order of name. A corrupt record does not hide the others.
func (f *function) lines(ctx context.Context) ([]wire.RolloutLine, error) {
	all, err := f.catalog.find(ctx, func(listing) bool { return true })
	if err != nil {
		return nil, err
	}
	lines := make([]wire.RolloutLine, len(all))
	for i, l := range all {
		if lines[i] = l.RolloutLine; l.Error == "" {
			continue
		}
		switch c, err := f.readCancellation(ctx, l.Rollout); {
		case err != nil:
			return nil, err
		case c.holds():
			lines[i].State = wire.RolloutCancelled
		}
	}
	return lines, nil
}

func summaryOf(lines []wire.RolloutLine) *wire.RolloutSummary {
	s := &wire.RolloutSummary{Counts: map[string]int{}}
	byGrade := map[spec.Grade][]wire.RolloutLine{}
	for _, line := range lines {
		s.Counts[stateLabel(line)]++
		if grade := gradeOf(line.State); grade != spec.Well {
			byGrade[grade] = append(byGrade[grade], line)
		}
	}
	unfinished := slices.Concat(byGrade[spec.Wrong], byGrade[spec.UnderWay])
	s.Unfinished = append([]wire.RolloutLine{}, unfinished[:min(len(unfinished), spec.FindingsMax)]...)
	return s
}

// stateCorrupt is listed for a rollout whose record cannot be decoded.
const stateCorrupt = "unreadable"

func stateLabel(line wire.RolloutLine) string { return cmp.Or(string(line.State), stateCorrupt) }

func stateLabels() []string {
	labels := []string{stateCorrupt}
	for _, s := range wire.RolloutStages() {
		labels = append(labels, string(s))
	}
	return labels
}

func (f *function) byState() spec.Gauge {
	return spec.Gauge{
		Name: "muster_rollouts", Help: "Rollouts, by state.", Label: "state", Values: stateLabels(),
		Count: func(ctx context.Context) (map[string]int, error) {
			lines, err := f.lines(ctx)
			return summaryOf(lines).Counts, err
		},
	}
}
