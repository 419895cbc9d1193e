package rollout

import (
	"context"
	"fmt"
	"strings"

	"muster/functions/rollout/machine"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// undriven is how old the last look may be before a status says so.
const undriven machine.Millis = 15_000

func (f *function) status(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
	name := r.IDs[0]
	stored, err := f.records.View(ctx, name)
	if codeOf(err) == wire.CorruptRecord {
		return f.corruptStatus(ctx, name, err)
	}
	if err != nil {
		return nil, err
	}
	if !stored.Doc.Exists() {
		return nil, notFound(name)
	}
	s := stored.Doc.Status(name)
	if age := f.now() - stored.Doc.Looked; age > undriven && !stored.Doc.Ended() {
		s.WaitingFor += fmt.Sprintf("; no replica has looked at the hives for %s", age-age%1000)
	}
	return s, nil
}

// steer makes the handler of an op that brings a rollout into another state.
func (f *function) steer(op string, turn func(*machine.Record) bool) func(context.Context, *spec.Request[struct{}]) (any, error) {
	return func(ctx context.Context, r *spec.Request[struct{}]) (any, error) {
		name := r.IDs[0]
		update := f.updateClaiming
		if op == "pause" || op == "cancel" { // these must not queue behind starts
			update = f.records.UpdateAlone
		}
		var was machine.Record
		done, err := update(ctx, name, r.Origin, func(doc *machine.Record, _ store.Position) (v store.Verdict, err error) {
			was = *doc
			next := was
			var with []store.Entry
			switch {
			case !was.Exists():
				return v, notFound(name)
			case !turn(&next):
				return v, inState(name, doc, "rollout %s is %s, so there is nothing to %s", name, was.State, op)
			case next.Active() && !was.Active(), was.State == wire.RolloutReturned && was.Tally.LeftAlone > 0:
				with, err = f.reactivate(ctx, name, &was, &next)
			case next.Ended() && !was.Ended():
				with, err = f.abandon(ctx, name, &next)
			}
			if err != nil || next.State == was.State {
				return v, err
			}
			*doc = next
			return saveWith(doc, with), nil
		})
		switch {
		case err != nil:
			return nil, err
		case done.Partial:
			return f.status(ctx, r)
		case done.Changed:
			f.tell(name, &was, done.Doc)
		}
		return done.Doc.Status(name), nil
	}
}

// reactivate returns the writes that go with resuming or rolling back a rollout that had stopped.
// Other rollouts may have changed its hives meanwhile.
func (f *function) reactivate(ctx context.Context, name string, was, next *machine.Record) ([]store.Entry, error) {
	blocks, err := f.readBlocks(ctx, name, was, nil)
	if err != nil {
		return nil, err
	}
	hives := hivesOf(blocks)
	if was.State == wire.RolloutReturned && !next.Reopen(hives) {
		return nil, nil
	}
	claim, err := f.claim(ctx, name, next, hives)
	if err != nil {
		return nil, err
	}
	if belong(name, was, blocks) != nil { // the record has moved on and this write will lose, or the driver will report the damage
		return []store.Entry{claim}, nil //nolint:nilerr // see above
	}
	related, err := f.catalog.related(ctx, name, next)
	if err != nil {
		return nil, err
	}
	by, err := f.markSuperseded(ctx, next, hives, related)
	if err != nil {
		return nil, err
	}
	switch workLeft := next.Yield(hives); {
	case !workLeft && was.State == wire.RolloutReturned:
		*next = *was
		return nil, nil
	case !workLeft:
		return nil, inState(name, was, "rollout %s is superseded on its hives by %s; it can change them again only after those are rolled back",
			name, strings.Join(by, ", "))
	case next.State == wire.RolloutRunning:
		if err := f.inherit(ctx, &next.Plan, hives); err != nil {
			return nil, err
		}
	}
	next.Fence(hives)
	return append(rewrite(name, next, blocks, hives), claim), nil
}

func notFound(name string) error {
	return wire.Errorf(wire.RolloutNotFound, "there is no rollout %s; rollout.list names all", name)
}

// inState is a refusal because of the state of a rollout, which may be another than the one that was asked about.
func inState(name string, r *machine.Record, format string, args ...any) error {
	return wire.Errorf(wire.RolloutState, format, args...).With("rollout", name).With("state", r.State)
}
