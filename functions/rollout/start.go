package rollout

import (
	"context"
	"slices"

	"muster/functions/rollout/machine"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

func (f *function) start(ctx context.Context, r *spec.Request[wire.RolloutStart]) (any, error) {
	plan, err := machine.Parse(r.Body)
	if err != nil {
		return nil, err
	}
	name, named := r.IDs[0], slices.Compact(slices.Sorted(slices.Values(r.Body.Hives)))
	digest, err := payload.Digest([]any{plan, named, r.Body.Select})
	if err != nil {
		return nil, err
	}
	var hives []machine.Hive // asked for once, however many races are lost
	done, err := f.records.UpdateAlone(ctx, name, r.Origin, func(doc *machine.Record, _ store.Position) (v store.Verdict, err error) {
		switch taken := doc.Exists() && !doc.Ended(); {
		case taken && doc.Digest == digest:
			return v, nil
		case taken:
			return v, inState(name, doc, "rollout %s is %s with another change; take another name, or return it first", name, doc.State)
		case hives == nil:
			if hives, err = f.choose(ctx, named, r.Body.Select); err != nil {
				return v, err
			}
		}
		if doc.Digest == digest && doc.State == wire.RolloutDone {
			if same, err := f.asLeft(ctx, name, doc, hives); same || err != nil {
				return v, err
			}
		}
		next := machine.Begin(f.NewID(), plan, len(hives), f.now())
		next.Digest, next.By = digest, r.Origin.By
		claim, err := f.claim(ctx, name, &next, hives)
		if err != nil {
			return v, err
		}
		blocks, err := f.firstBlocks(ctx, name, &next, hives)
		if err != nil {
			return v, err
		}
		*doc = next
		return store.Verdict{Changed: true, With: append(blocks, claim)}, nil
	})
	if err != nil {
		return nil, err
	}
	if done.Changed {
		f.Log.Info("rollout started", "rollout", name, "hives", done.Doc.Hives, "by", done.Doc.By)
	}
	return wire.RolloutStarted{Rollout: name, Hives: done.Doc.Hives, Changed: done.Changed}, nil
}

// asLeft tells whether a rollout that is done has left nothing for an equal one to do. That one would only take away the way back.
func (f *function) asLeft(ctx context.Context, name string, r *machine.Record, now []machine.Hive) (bool, error) {
	then, err := f.readBlocks(ctx, name, r, nil)
	return err == nil && slices.EqualFunc(hivesOf(then), now, func(a, b machine.Hive) bool {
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
