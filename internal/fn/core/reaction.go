package core

import (
	"cmp"
	"errors"

	"muster/internal/custom"
	"muster/runtime/store"
	"muster/wire"
)

// Reaction is a handler of events.
type Reaction struct {
	run func(c *Call, t custom.Transition) error
}

// AddReaction adds a reaction to f.
func AddReaction[T any](f *Function, kind string, reaction func(c *Call, before, after T)) {
	if f.Reactions[kind] != nil {
		f.check("reaction to "+kind, errors.New("there already is one; handle both cases in it"))
	}
	decode := func(value []byte, into *T) error {
		if kind == f.Name && len(value) > 0 { // the function's own records may need an upgrade
			record, err := f.Decode(value)
			if err != nil {
				return err
			}
			value = record.Value
		}
		return unmarshalUnlessEmpty(value, into)
	}
	f.Reactions[kind] = &Reaction{func(c *Call, t custom.Transition) error {
		var before, after T
		err := cmp.Or(decode(t.Before, &before), decode(t.After, &after))
		if problem, ok := errors.AsType[*DecodeError](err); ok && problem.IsNewer {
			return wire.Errorf(wire.Unavailable, "the record of %s %s %v", kind, c.Key, problem)
		} else if err != nil {
			return wire.Errorf(wire.CorruptRecord, "the record of %s %s does not decode into %T", kind, c.Key, before).Because(err)
		}
		reaction(c, before, after)
		return nil
	}}
}

// Run runs a reaction of f, and returns its messages. The error is a [*wire.Error].
func (r *Reaction) Run(f *Function, in Input, t custom.Transition) ([]Message, error) {
	if len(t.Before)+len(t.After) == 0 { // a handler has taken actions for a key without a record
		return nil, nil
	}
	c := &Call{Input: in, Exists: len(t.After) > 0, function: f, isReaction: true}
	err := store.CatchPanic(func() error { return r.run(c, t) })
	if err = cmp.Or(err, c.err); err != nil {
		return nil, handlerError(err, "the reaction")
	}
	return c.actions.Messages, nil
}
