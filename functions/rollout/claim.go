package rollout

import (
	"context"
	"slices"

	"github.com/go-json-experiment/json"

	"muster/functions/rollout/machine"
	"muster/internal/parallel"
	"muster/runtime/store"
	"muster/wire"
)

// This file ensures that no two active rollouts change the same agent on the same hive. One KV key,
// [wire.KeyRolloutsActive], lists the rollouts that may be active. To become active, a rollout must
// claim its hives: it checks the listed rollouts for conflicts, and rewrites the list with a
// compare-and-set in the same atomic batch as its own record.

// updateClaiming updates a rollout's record in a compare-and-set loop, for a decide function that
// may call claim. [store.Store.UpdateAlone] does not combine the update with other requests. decide
// modifies the record and returns what to write; from identifies the request. All claims write the
// same key, so the calls of updateClaiming in one process run one at a time, instead of conflicting
// and retrying.
func (f *function) updateClaiming(
	ctx context.Context, name string, from store.Origin, decide func(*machine.Record, store.Position) (store.Decision, error),
) (store.Result[*machine.Record], error) {
	select {
	case f.claimLock <- struct{}{}:
		defer func() { <-f.claimLock }()
		return f.records.UpdateAlone(ctx, name, from, decide)
	case <-ctx.Done():
		return store.Result[*machine.Record]{}, wire.Errorf(wire.DeadlineExceeded, "the deadline passed while other rollouts were starting; try again").
			With("outcome", wire.NotApplied)
	}
}

// claim returns an error if rollout r shares an agent and a hive with another active rollout.
// Otherwise it returns the write of the new list, which holds name and the other rollouts that are
// still active. The caller must save that write atomically with r. The write fails if another claim has
// rewritten the list in the meantime.
func (f *function) claim(ctx context.Context, name string, r *machine.Record, hives []machine.Hive) (claim store.Entry, err error) {
	stored, err := store.Read(ctx, f.Rollouts, wire.KeyRolloutsActive)
	if err != nil {
		return claim, err
	}
	var others []string
	if stored.Absent() { // this is the first rollout, or the key was deleted by hand: check every rollout
		if others, err = f.records.Keys(ctx); err != nil {
			return claim, err
		}
	} else if err := json.Unmarshal(stored.Value, &others); err != nil {
		return claim, store.Corrupt(wire.BucketRollouts, stored, err)
	}
	others = slices.DeleteFunc(others, func(other string) bool { return other == name || !wire.ValidName(other) })
	err = parallel.ForEach(len(others), parallel.MaxReads, func(i int) error {
		active, err := f.checkConflict(ctx, others[i], &r.Plan, hives)
		if !active {
			others[i] = "" // drop it from the list
		}
		return err
	})
	active := append(slices.DeleteFunc(others, func(other string) bool { return other == "" }), name)
	return replacement(wire.KeyRolloutsActive, stored.Revision, machine.Encode(active)), err
}

// checkConflict reports whether the named rollout is active. It returns an error if that rollout is
// active and changes one of plan's agents on one of hives. A rollout with a corrupt record also
// causes an error, unless it has been cancelled.
func (f *function) checkConflict(ctx context.Context, name string, plan *machine.Plan, hives []machine.Hive) (active bool, err error) {
	stored, err := f.records.View(ctx, name)
	if codeOf(err) == wire.CorruptRecord {
		_, err = f.corruptStatus(ctx, name, err) // returns a nil error if the rollout was cancelled
		return false, err
	}
	if err != nil || !stored.Doc.Active() {
		return false, err
	}
	other := stored.Doc
	agent := plan.Shared(&other.Plan) // an agent that both rollouts change
	if agent == "" {
		return true, nil
	}
	theirs, err := f.readHives(ctx, name, other)
	if err != nil {
		return true, withCancelHint(name, err)
	}
	for _, h := range theirs {
		if indexOf(hives, h.Name) >= 0 {
			return true, stateError(name, other, "rollout %s is %s and also changes agent %s on hive %s; wait for it to end, or cancel it", name, other.State, agent, h.Name)
		}
	}
	return true, nil
}
