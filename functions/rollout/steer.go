package rollout

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"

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
		var was machine.Record
		done, err := f.records.UpdateAlone(ctx, name, r.Origin, func(doc *machine.Record, _ store.Position) (v store.Verdict, err error) {
			was = *doc
			next := was
			switch {
			case !was.Exists():
				return v, notFound(name)
			case !turn(&next):
				return v, inState(name, doc, "rollout %s is %s, so there is nothing to %s", name, was.State, op)
			case next.Active() && !was.Active():
				blocks, err := f.readBlocks(ctx, name, doc, nil)
				if err != nil {
					return v, err
				}
				claim, err := f.claim(ctx, name, doc, hivesOf(blocks))
				if err != nil {
					return v, err
				}
				v.With = []store.Entry{claim}
			}
			*doc, v.Changed = next, next.State != was.State
			return v, nil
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

// claim refuses a rollout that would get in the way of an active one. Else it returns what must be written together with the record:
// that fails if another one has become active meanwhile.
func (f *function) claim(ctx context.Context, name string, r *machine.Record, hives []machine.Hive) (claim store.Entry, err error) {
	last, err := store.Read(ctx, f.Rollouts, wire.KeyRolloutsActive)
	if err != nil {
		return claim, err
	}
	var others []string
	if last.Absent() { // the first rollout, or it was removed by hand
		if others, err = f.records.Keys(ctx); err != nil {
			return claim, err
		}
	} else if err := json.Unmarshal(last.Value, &others); err != nil {
		return claim, store.Corrupt(wire.BucketRollouts, last, err)
	}
	active := []string{name}
	for _, other := range others {
		if other == name || !wire.ValidName(other) {
			continue
		}
		rival, err := f.records.View(ctx, other)
		if err != nil {
			return claim, err
		}
		if !rival.Doc.Active() {
			continue
		}
		if err := f.apart(ctx, other, rival.Doc, &r.Plan, hives); err != nil {
			return claim, err
		}
		active = append(active, other)
	}
	return store.Entry{Key: wire.KeyRolloutsActive, Value: machine.Encode(active), Follows: last.Revision}, nil
}

// apart fails if a rival changes an agent of a plan on one of its hives.
func (f *function) apart(ctx context.Context, name string, rival *machine.Record, plan *machine.Plan, hives []machine.Hive) error {
	agent := plan.Shared(&rival.Plan)
	if agent == "" {
		return nil
	}
	blocks, err := f.readBlocks(ctx, name, rival, nil)
	if err != nil {
		return err
	}
	for _, h := range hivesOf(blocks) {
		if _, both := slices.BinarySearchFunc(hives, h, func(a, b machine.Hive) int { return strings.Compare(a.Name, b.Name) }); both {
			return inState(name, rival, "rollout %s is %s, and changes agent %s on hive %s too; it has to end first", name, rival.State, agent, h.Name)
		}
	}
	return nil
}

func notFound(name string) error {
	return wire.Errorf(wire.RolloutNotFound, "there is no rollout %s; rollout.list names all", name)
}

// inState is a refusal because of the state of a rollout, which may be another than the one that was asked about.
func inState(name string, r *machine.Record, format string, args ...any) error {
	return wire.Errorf(wire.RolloutState, format, args...).With("rollout", name).With("state", r.State)
}
