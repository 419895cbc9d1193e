package core

import (
	"cmp"
	"errors"
	"fmt"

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
	decode := func(stored []byte, into *T) error {
		value, err := f.eventValue(kind, stored)
		return cmp.Or(err, unmarshalUnlessEmpty(value, into))
	}
	f.Reactions[kind] = &Reaction{func(c *Call, t custom.Transition) error {
		var before, after T
		if err := cmp.Or(decode(t.Before, &before), decode(t.After, &after)); err != nil {
			return undecodableEvent(kind, c.Key, fmt.Sprintf("%T", before), err)
		}
		reaction(c, before, after)
		return nil
	}}
}

// eventValue returns a record of an event, or nil if it did not exist. It upgrades the function's own records.
func (f *Function) eventValue(kind string, stored []byte) ([]byte, error) {
	if len(stored) == 0 {
		return nil, nil
	} else if kind != f.Name {
		return stored, nil
	}
	record, err := f.Decode(stored)
	if err == nil {
		record, err = f.Current(record)
	}
	return record.Value, err
}

func undecodableEvent(kind, key, into string, err error) error {
	if problem, ok := errors.AsType[*DecodeError](err); ok && problem.IsNewer {
		return wire.Errorf(wire.Unavailable, "the record of %s %s %v", kind, key, problem)
	} else if wire.AsError(err).Retryable() { // the guest is busy
		return err
	}
	return wire.Errorf(wire.CorruptRecord, "the record of %s %s does not decode into %s", kind, key, into).Because(err)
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
