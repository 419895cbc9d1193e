package rollout

import (
	"cmp"
	"context"
	"slices"

	"muster/internal/fleet"
	"muster/runtime/spec"
	"muster/wire"
)

// maxLineSize is the maximum size in bytes of one rollout's entry in a reply to rollout.list.
const maxLineSize = 160

// list handles the request rollout.list, which returns one page of all rollouts in name order. The
// first page also has a summary of all rollouts.
func (f *function) list(ctx context.Context, r *spec.Request[wire.Page]) (any, error) {
	limit, err := spec.CheckPage(r.Body, 1)
	if err != nil {
		return nil, err
	}
	lines, err := f.listAll(ctx)
	if err != nil {
		return nil, err
	}
	var page wire.Rollouts
	if r.Body.After == "" {
		page.Summary = summaryOf(lines)
	}
	// Limit the page so that it fits in one NATS message (MaxValue bytes) together with the
	// summary, which has up to FindingsMax entries.
	limit = max(min(limit, f.Rollouts.MaxValue()/maxLineSize-spec.FindingsMax), 1)
	if page.Rollouts = slices.DeleteFunc(lines, func(l wire.RolloutLine) bool { return l.Rollout <= r.Body.After }); len(page.Rollouts) > limit {
		page.Rollouts, page.Next = page.Rollouts[:limit], page.Rollouts[limit-1].Rollout
	}
	return page, nil
}

// listAll returns an entry for every rollout, in name order, from the in-memory catalog. A rollout
// with a corrupt record is listed with an error and an empty state. If a separate marker key shows
// that such a rollout was cancelled, its state is "cancelled" instead.
func (f *function) listAll(ctx context.Context) ([]wire.RolloutLine, error) {
	all, err := f.catalog.find(ctx, func(catalogEntry) bool { return true })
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
		case c.isCancelled():
			lines[i].State = wire.RolloutCancelled
		}
	}
	return lines, nil
}

// summaryOf counts rollouts by state, and lists the first few that have not ended. Those that need
// an operator (halted or corrupt) come before those in progress.
func summaryOf(lines []wire.RolloutLine) *wire.RolloutSummary {
	s := &wire.RolloutSummary{Counts: map[string]int{}}
	byGrade := map[spec.Grade][]wire.RolloutLine{}
	for _, line := range lines {
		s.Counts[stateLabel(line)]++
		if grade := fleet.GradeRollout(line.State); grade != spec.Healthy {
			byGrade[grade] = append(byGrade[grade], line)
		}
	}
	unfinished := slices.Concat(byGrade[spec.Faulty], byGrade[spec.InProgress])
	s.Unfinished = append([]wire.RolloutLine{}, unfinished[:min(len(unfinished), spec.FindingsMax)]...)
	return s
}

// stateCorrupt is the state label of a rollout whose record cannot be decoded.
const stateCorrupt = "unreadable"

// stateLabel returns the label under which a rollout is counted in the summary and in metrics.
func stateLabel(line wire.RolloutLine) string { return cmp.Or(string(line.State), stateCorrupt) }

func stateLabels() []string {
	labels := []string{stateCorrupt}
	for _, s := range wire.RolloutStages() {
		labels = append(labels, string(s))
	}
	return labels
}

// stateGauge returns the metric that counts rollouts by state.
func (f *function) stateGauge() spec.Gauge {
	return spec.Gauge{
		Name: "muster_rollouts", Help: "Number of rollouts, by state.", Label: "state", Values: stateLabels(),
		Count: func(ctx context.Context) (map[string]int, error) {
			lines, err := f.listAll(ctx)
			return summaryOf(lines).Counts, err
		},
	}
}
