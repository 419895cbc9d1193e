package rollout

import (
	"cmp"
	"context"
	"math"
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
	return f.page(ctx, r.Body.After, min(limit, f.Rollouts.MaxValue()/lineSize))
}

func (f *function) page(ctx context.Context, after string, limit int) (page wire.Rollouts, err error) {
	names, err := f.records.Keys(ctx)
	if err != nil {
		return page, err
	}
	names, page.Next = spec.CutPage(slices.DeleteFunc(names, func(key string) bool { return !wire.ValidName(key) }), after, limit)
	lines := make([]wire.RolloutLine, len(names))
	err = each(len(names), readers, func(i int) error {
		switch r, err := f.records.View(ctx, names[i]); {
		case codeOf(err) == wire.CorruptRecord: // it does not hide the others
			lines[i] = wire.RolloutLine{Rollout: names[i], Error: wire.CorruptRecord}
		case err != nil:
			return err
		case r.Doc.Exists():
			lines[i] = wire.RolloutLine{Rollout: names[i], State: r.Doc.State, Done: r.Doc.Tally.Done, Hives: r.Doc.Hives}
		}
		return nil
	})
	page.Rollouts = slices.DeleteFunc(lines, func(l wire.RolloutLine) bool { return l.Rollout == "" })
	return page, err
}

// unreadable stands for the state of a rollout whose record is.
const unreadable = "unreadable"

func (f *function) byState() spec.Gauge {
	states := []string{unreadable}
	for _, s := range wire.RolloutStages() {
		states = append(states, string(s))
	}
	return spec.Gauge{
		Name: "muster_rollouts", Help: "Rollouts, by state.", Label: "state", Values: states,
		Count: func(ctx context.Context) (map[string]int, error) {
			all, err := f.page(ctx, "", math.MaxInt)
			counts := map[string]int{}
			for _, line := range all.Rollouts {
				counts[cmp.Or(string(line.State), unreadable)]++
			}
			return counts, err
		},
	}
}
