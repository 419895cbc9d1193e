package rollout

import (
	"context"
	"fmt"
	"slices"

	"muster/functions/internal/references"
	"muster/functions/rollout/machine"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// start handles the request rollout.start. It validates the request, selects the hives to change,
// and stores the new rollout. It changes no hive: the stored record becomes an item in a work
// queue, from which any replica drives the rollout.
//
// An identical request is a no-op if the rollout of that name has not ended, or if it is done and
// its hives have not changed since. In all other cases, the new rollout replaces an existing one of
// that name if that one is done or rolled back, and is rejected if it is in any other state.
func (f *function) start(ctx context.Context, r *spec.Request[wire.RolloutStart]) (any, error) {
	name := r.IDs[0] // the rollout's name, from the subject
	plan, err := machine.Parse(r.Body)
	if err != nil {
		return nil, err
	}
	digest, err := digestOf(plan, r.Body)
	if err != nil {
		return nil, err
	}
	// Selecting hives may take seconds, so it runs before updateClaiming takes its lock. selectErr
	// is returned only later, because a repeat of an unfinished rollout's request must succeed even
	// if the selection now fails.
	selected, predicted, selectErr := f.prepare(ctx, &plan, r.Body)
	origin := r.Origin
	if r.Body.DryRun {
		origin.MemoKey = "" // a dry run must not store an idempotency record
	}
	// The callback runs in a compare-and-set loop. Returning the zero v writes nothing.
	result, err := f.updateClaiming(ctx, name, origin, func(doc *machine.Record, _ store.Position) (v store.Decision, err error) {
		switch nameInUse := doc.Exists() && !doc.Ended(); {
		case nameInUse && doc.Digest == digest:
			return v, nil
		case nameInUse:
			return v, stateError(name, doc, "rollout %s is %s with a different change; use another name, or roll it back first", name, doc.State)
		// Overwriting the record of a rollout that was cancelled or superseded would make it impossible
		// to roll back.
		case doc.State == wire.RolloutCancelled || doc.State == wire.RolloutSuperseded:
			return v, stateError(name, doc, "rollout %s is %s; use another name, or roll it back or remove it first", name, doc.State)
		case selectErr != nil:
			return v, selectErr
		case doc.Digest == digest && doc.State == wire.RolloutDone:
			if same, err := f.hivesUnchanged(ctx, name, doc, selected); same || err != nil {
				return v, err
			}
		}
		next, hives := machine.Begin(f.NewID(), plan, len(selected), f.now()), slices.Clone(selected)
		next.Digest, next.By, next.Replaced = digest, r.Origin.By, predicted.replaced
		// Reject the rollout if an active one changes the same agents on the same hives.
		claim, err := f.claim(ctx, name, &next, hives)
		if err != nil || r.Body.DryRun {
			return v, err
		}
		// Mark the hives that earlier rollouts left unhealthy.
		if err := f.inherit(ctx, &next.Plan, hives); err != nil {
			return v, err
		}
		next.Fence(hives) // keep replicas of older releases from driving a rollout that they would mishandle
		// The progress of the hives is stored in blocks, under keys separate from the record.
		blocks, err := f.initialBlockWrites(ctx, name, &next, hives)
		if err != nil {
			return v, err
		}
		*doc = next
		return saveWith(doc, append(blocks, claim)), nil
	})
	switch {
	case err != nil:
		return nil, err
	case r.Body.DryRun:
		return wire.RolloutStarted{Rollout: name, Hives: len(selected), Preview: predicted.preview}, selectErr
	case result.Changed:
		f.Log.Info("rollout started", "rollout", name, "hives", result.Doc.Hives, "by", result.Doc.By)
	}
	return wire.RolloutStarted{Rollout: name, Hives: result.Doc.Hives, Changed: result.Changed}, nil
}

// digestOf returns the hash by which a repeated start request is recognized. Exclude is hashed only
// if it is set, so that other requests have the same digest as on replicas of the format version 2
// release (a13c4cc), which has no such field.
func digestOf(plan machine.Plan, s wire.RolloutStart) (string, error) {
	parts := []any{plan, sortedSet(s.Hives), s.Select}
	if len(s.Exclude) > 0 {
		parts = append(parts, sortedSet(s.Exclude))
	}
	return payload.Digest(parts)
}

func sortedSet(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// prepare pins the secrets of a new rollout, so that all hives get the same versions, and selects
// its hives. For a dry run, and for a plan that changes configs or sets no state, it also checks
// the plan against each hive's declaration.
func (f *function) prepare(ctx context.Context, plan *machine.Plan, s wire.RolloutStart) (hives []machine.Hive, p prediction, err error) {
	needsForecast := s.DryRun || plan.NeedsForecast()
	for _, a := range plan.Agents {
		if a.Config, err = references.Pin(ctx, f.Secrets, a.Config); err != nil {
			return nil, p, err
		}
		if a.Patch, err = references.Pin(ctx, f.Secrets, a.Patch); err != nil {
			return nil, p, err
		}
		needsForecast = needsForecast || a.Config != "" // to find the files and secrets that it replaces
	}
	if hives, err = f.selectHives(ctx, sortedSet(s.Hives), s.Select); err != nil {
		return nil, p, err
	}
	if hives, err = exclude(hives, s.Exclude); err != nil || !needsForecast {
		return hives, p, err
	}
	p, err = f.forecast(ctx, plan, hives, s.DryRun)
	return hives, p, err
}

// exclude removes the named hives from a selection. A name that is not in the selection is probably
// a typo, and is rejected.
func exclude(hives []machine.Hive, names []string) ([]machine.Hive, error) {
	excluded := map[string]bool{}
	for i, name := range names {
		if excluded[name] = true; indexOf(hives, name) < 0 {
			return nil, wire.Invalid(fmt.Sprintf("exclude[%d]", i), "cannot exclude hive %s: it is not among the selected hives", name)
		}
	}
	if hives = slices.DeleteFunc(hives, func(h machine.Hive) bool { return excluded[h.Name] }); len(hives) == 0 {
		return nil, wire.Invalid("exclude", "exclude removes every selected hive")
	}
	return hives, nil
}

// hivesUnchanged reports whether the finished rollout r covered exactly the selected hives, skipped
// none, and has seen the latest revision of each one's declaration. An identical rollout would then
// change nothing, and would overwrite the record that is needed to roll r back.
func (f *function) hivesUnchanged(ctx context.Context, name string, r *machine.Record, selected []machine.Hive) (bool, error) {
	previous, err := f.readHives(ctx, name, r)
	return err == nil && slices.EqualFunc(previous, selected, func(a, b machine.Hive) bool {
		return a.Name == b.Name && a.At == b.At && a.Left == ""
	}), err
}

// selectHives returns the named hives or, if named is nil, the hives that have all the labels. It
// lists them through the declare function. named must be sorted. The result is sorted by name, and
// has each declaration's current revision in At.
func (f *function) selectHives(ctx context.Context, named []string, labels map[string]string) ([]machine.Hive, error) {
	var hives []machine.Hive
	for query := (wire.HiveQuery{Select: labels}); ; {
		var page wire.Hives
		if err := f.Ask(ctx, wire.Subject(wire.Declare, "list"), query, &page); err != nil {
			return nil, listError(err)
		}
		for _, line := range page.Hives {
			// Both lists are sorted, so the next name to find is named[len(hives)].
			if named != nil && (len(hives) == len(named) || line.Hive != named[len(hives)]) {
				continue
			}
			h := machine.Hive{Name: line.Hive, At: line.Revision}
			if line.Error != "" {
				h.Left = machine.Unreadable // skip this hive
			}
			hives = append(hives, h)
		}
		if len(hives) > machine.MaxHives {
			return nil, wire.Invalid("select", "a rollout can have at most %d hives; select fewer", machine.MaxHives)
		}
		if query.After = page.Next; page.Next == "" || named != nil && page.Next >= named[len(named)-1] {
			break
		}
	}
	switch {
	case len(hives) < len(named):
		missing := named[len(hives)]
		return nil, wire.Errorf(wire.HiveNotDeclared, "hive %s is not declared; nothing was started", missing).With("hive", missing)
	case len(hives) == 0 && labels != nil:
		return nil, wire.Invalid("select", "no declared hive has all of these labels")
	case len(hives) == 0:
		return nil, wire.Invalid("all", "no hive is declared")
	}
	return hives, nil
}

// listError converts the error of a request to declare.list for the client. An error with a code
// other than Internal is passed on. Internal, which is also the code of a timeout or a malformed
// reply, becomes DeadlineExceeded.
func listError(err error) error {
	if e := wire.AsError(err); e.Code != wire.Internal {
		return e
	}
	return wire.Errorf(wire.DeadlineExceeded, "the declare function did not reply with the list of hives; check that a replica serves it").
		With("outcome", wire.NotApplied).Because(err)
}
