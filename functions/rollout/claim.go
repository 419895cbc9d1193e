package rollout

import (
	"context"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/functions/rollout/machine"
	"muster/runtime/store"
	"muster/wire"
)

// updateClaiming is UpdateAlone for a change that may call claim. All claims write one key, so a
// replica makes them one at a time instead of racing itself.
func (f *function) updateClaiming(
	ctx context.Context, name string, from store.Origin, decide func(*machine.Record, store.Position) (store.Verdict, error),
) (store.Result[*machine.Record], error) {
	select {
	case f.claims <- struct{}{}:
		defer func() { <-f.claims }()
		return f.records.UpdateAlone(ctx, name, from, decide)
	case <-ctx.Done():
		return store.Result[*machine.Record]{}, wire.Errorf(wire.DeadlineExceeded, "the deadline passed while other rollouts were starting; try again").
			With("outcome", wire.NotApplied)
	}
}

// claim refuses a rollout that shares an agent and a hive with an active one. Otherwise it returns the
// write that must go with the record, which fails if another rollout has become active meanwhile.
func (f *function) claim(ctx context.Context, name string, r *machine.Record, hives []machine.Hive) (claim store.Entry, err error) {
	last, err := store.Read(ctx, f.Rollouts, wire.KeyRolloutsActive)
	if err != nil {
		return claim, err
	}
	var others []string
	if last.Absent() { // the first rollout, or the key was deleted by hand
		if others, err = f.records.Keys(ctx); err != nil {
			return claim, err
		}
	} else if err := json.Unmarshal(last.Value, &others); err != nil {
		return claim, store.Corrupt(wire.BucketRollouts, last, err)
	}
	others = slices.DeleteFunc(others, func(other string) bool { return other == name || !wire.ValidName(other) })
	err = each(len(others), readers, func(i int) error {
		active, err := f.checkRival(ctx, others[i], &r.Plan, hives)
		if !active {
			others[i] = ""
		}
		return err
	})
	active := append(slices.DeleteFunc(others, func(other string) bool { return other == "" }), name)
	return replacement(wire.KeyRolloutsActive, last.Revision, machine.Encode(active)), err
}

// checkRival reports whether another rollout is active, and fails if it changes an agent of the plan on
// one of the hives.
func (f *function) checkRival(ctx context.Context, name string, plan *machine.Plan, hives []machine.Hive) (active bool, err error) {
	stored, err := f.records.View(ctx, name)
	if codeOf(err) == wire.CorruptRecord {
		_, err = f.corruptStatus(ctx, name, err)
		return false, err
	}
	if err != nil || !stored.Doc.Active() {
		return false, err
	}
	rival := stored.Doc
	agent := plan.Shared(&rival.Plan)
	if agent == "" {
		return true, nil
	}
	theirs, err := f.readHives(ctx, name, rival)
	if err != nil {
		return true, withCancelHint(name, err)
	}
	for _, h := range theirs {
		if indexOf(hives, h.Name) >= 0 {
			return true, inState(name, rival, "rollout %s is %s, and changes agent %s on hive %s too; it has to end first", name, rival.State, agent, h.Name)
		}
	}
	return true, nil
}
