package rollout

import (
	"context"
	"fmt"
	"slices"

	"muster/functions/rollout/machine"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

func (f *function) start(ctx context.Context, r *spec.Request[wire.RolloutStart]) (any, error) {
	name := r.IDs[0]
	plan, err := machine.Parse(r.Body)
	if err != nil {
		return nil, err
	}
	digest, err := digestOf(plan, r.Body)
	if err != nil {
		return nil, err
	}
	// Selecting may take seconds, so it runs before the claim's lock. Its error waits until the request
	// is known not to be a repeat.
	selected, preview, selectErr := f.prepare(ctx, &plan, r.Body)
	origin := r.Origin
	if r.Body.DryRun {
		origin.MemoKey = ""
	}
	done, err := f.updateClaiming(ctx, name, origin, func(doc *machine.Record, _ store.Position) (v store.Verdict, err error) {
		switch taken := doc.Exists() && !doc.Ended(); {
		case taken && doc.Digest == digest:
			return v, nil
		case taken:
			return v, inState(name, doc, "rollout %s is %s with another change; use another name, or return it first", name, doc.State)
		case doc.State == wire.RolloutCancelled || doc.State == wire.RolloutSuperseded: // its record is the only way to roll it back
			return v, inState(name, doc, "rollout %s is %s; use another name, or return or remove it first", name, doc.State)
		case selectErr != nil:
			return v, selectErr
		case doc.Digest == digest && doc.State == wire.RolloutDone:
			if same, err := f.asLeft(ctx, name, doc, selected); same || err != nil {
				return v, err
			}
		}
		next, hives := machine.Begin(f.NewID(), plan, len(selected), f.now()), slices.Clone(selected)
		next.Digest, next.By = digest, r.Origin.By
		claim, err := f.claim(ctx, name, &next, hives)
		if err != nil || r.Body.DryRun {
			return v, err
		}
		if err := f.inherit(ctx, &next.Plan, hives); err != nil {
			return v, err
		}
		next.Fence(hives)
		blocks, err := f.firstBlocks(ctx, name, &next, hives)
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
		return wire.RolloutStarted{Rollout: name, Hives: len(selected), Preview: preview}, selectErr
	case done.Changed:
		f.Log.Info("rollout started", "rollout", name, "hives", done.Doc.Hives, "by", done.Doc.By)
	}
	return wire.RolloutStarted{Rollout: name, Hives: done.Doc.Hives, Changed: done.Changed}, nil
}

// digestOf identifies what a start asks for. Without exclude it equals the digest of release a13c4cc.
func digestOf(plan machine.Plan, s wire.RolloutStart) (string, error) {
	parts := []any{plan, sortedSet(s.Hives), s.Select}
	if len(s.Exclude) > 0 {
		parts = append(parts, sortedSet(s.Exclude))
	}
	return payload.Digest(parts)
}

func sortedSet(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// prepare selects the hives of a new rollout and checks the plan against them. The preview is nil
// unless the request is a dry run.
func (f *function) prepare(ctx context.Context, plan *machine.Plan, s wire.RolloutStart) ([]machine.Hive, *wire.RolloutPreview, error) {
	hives, err := f.choose(ctx, sortedSet(s.Hives), s.Select)
	if err != nil {
		return nil, nil, err
	}
	if hives, err = exclude(hives, s.Exclude); err != nil || !s.DryRun && !plan.NeedsForecast() {
		return hives, nil, err
	}
	preview, err := f.forecast(ctx, plan, hives, s.DryRun)
	return hives, preview, err
}

// exclude drops hives from a selection. A name that is not selected is probably a typo, and is refused.
func exclude(hives []machine.Hive, names []string) ([]machine.Hive, error) {
	excluded := map[string]bool{}
	for i, name := range names {
		if excluded[name] = true; indexOf(hives, name) < 0 {
			return nil, wire.Invalid(fmt.Sprintf("exclude[%d]", i), "cannot exclude hive %s: it is not among the selected hives", name)
		}
	}
	if hives = slices.DeleteFunc(hives, func(h machine.Hive) bool { return excluded[h.Name] }); len(hives) == 0 {
		return nil, wire.Invalid("exclude", "exclude leaves no hive")
	}
	return hives, nil
}

// asLeft tells whether a rollout that is done has left nothing for an equal one to do. That one would only take away the way back.
func (f *function) asLeft(ctx context.Context, name string, r *machine.Record, now []machine.Hive) (bool, error) {
	then, err := f.readHives(ctx, name, r)
	return err == nil && slices.EqualFunc(then, now, func(a, b machine.Hive) bool {
		return a.Name == b.Name && a.At == b.At && a.Left == ""
	}), err
}

// choose lists the hives that are named, or else those that have some labels, in order and with their revisions.
func (f *function) choose(ctx context.Context, named []string, labels map[string]string) ([]machine.Hive, error) {
	var hives []machine.Hive
	for query := (wire.HiveQuery{Select: labels}); ; {
		var page wire.Hives
		if err := f.Ask(ctx, wire.Subject(wire.Declare, "list"), query, &page); err != nil {
			return nil, notListed(err)
		}
		for _, line := range page.Hives {
			if named != nil && (len(hives) == len(named) || line.Hive != named[len(hives)]) {
				continue
			}
			h := machine.Hive{Name: line.Hive, At: line.Revision}
			if line.Error != "" {
				h.Left = machine.Unreadable
			}
			hives = append(hives, h)
		}
		if len(hives) > machine.MaxHives {
			return nil, wire.Invalid("select", "a rollout takes at most %d hives; select fewer", machine.MaxHives)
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
		return nil, wire.Invalid("select", "no hive that is declared has all of these labels")
	case len(hives) == 0:
		return nil, wire.Invalid("all", "no hive is declared")
	}
	return hives, nil
}

func notListed(err error) error {
	if e := wire.AsError(err); e.Code != wire.Internal {
		return e
	}
	return wire.Errorf(wire.DeadlineExceeded, "function declare did not list the hives; see that a replica serves it").
		With("outcome", wire.NotApplied).Because(err)
}
