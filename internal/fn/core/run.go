package core

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/internal/exact"
	"muster/runtime/payload"
	"muster/runtime/store"
	"muster/wire"
)

// Outcome is the result of a handler that has succeeded.
type Outcome struct {
	Record  Record // does not exist if the handler has deleted it, or has not created it
	Changed bool   // there is something to store
	Reply   []byte
	Actions
}

// MaxBytes limits the size of a record, of a reply, and of the bodies of one run's actions together.
// A reaction gets two records in one NATS message.
const MaxBytes = payload.Max

var deterministic = json.Deterministic(true)

func unmarshalUnlessEmpty[T any](data []byte, into *T) error {
	if len(bytes.TrimSpace(data)) == 0 {
		return nil
	}
	return exact.Unmarshal(data, into)
}

// encodeValue returns what a handler has produced as JSON, if that is within the limits. what describes
// it in the error, which is a [*wire.Error].
func encodeValue[T any](what string, value *T) ([]byte, error) {
	data, err := json.Marshal(value, deterministic)
	switch {
	case err != nil:
		return nil, wire.Errorf(wire.Internal, "%s cannot be encoded as JSON, and nothing was stored", what).Because(err)
	case len(data) > MaxBytes:
		return nil, store.TooLarge(what, len(data), MaxBytes)
	case custom.DeeperThan(data, custom.MaxDepth):
		return nil, tooDeep(what)
	}
	return data, nil
}

func tooDeep(what string) *wire.Error {
	return wire.Errorf(wire.TooLarge, "%s would be nested more than %d deep", what, custom.MaxDepth).With("size", custom.MaxDepth+1).With("limit", custom.MaxDepth)
}

// Run runs the handler of an op of f, on a body that [Op.Check] accepts. The error is a [*wire.Error].
func (o *Op) Run(f *Function, in Input, stored Record, body []byte) (out Outcome, err error) {
	if stored, err = f.Current(stored); err != nil {
		return Outcome{}, err
	}
	c := &Call{Input: in, Exists: stored.Value != nil, function: f, isReadOnly: o.Kind == ReadOnly}
	if err := store.CatchPanic(func() (err error) { out, err = o.run(c, stored, body); return err }); err != nil {
		return Outcome{}, handlerError(err, "the handler of "+o.Name)
	}
	if len(out.Record.Value) > MaxBytes { // with the fields of other builds
		return Outcome{}, store.TooLarge("the record of "+in.Key, len(out.Record.Value), MaxBytes)
	} else if err := o.checkOutcome(f, stored, out); err != nil {
		return Outcome{}, err
	}
	return out, nil
}

// handlerError converts the error of a handler. who names the handler.
func handlerError(err error, who string) *wire.Error {
	if _, isPanic := errors.AsType[*store.Panic](err); isPanic {
		return wire.Errorf(wire.Internal, "%s panicked, and nothing was stored; the function's log has the stack trace", who).Because(err)
	}
	return WireError(err)
}

// runHandler decodes the record and the request again for each run, so that the handler can modify
// both without affecting a later run.
func runHandler[R, In, Out any](c *Call, stored Record, body []byte, handler func(*Call, *R, In) (Out, error)) (out Outcome, err error) {
	var record R
	var in In
	if err := cmp.Or(unmarshalUnlessEmpty(stored.Value, &record), unmarshalUnlessEmpty(body, &in)); err != nil {
		return out, fmt.Errorf("decode the record or the request: %w", err)
	}
	reply, err := handler(c, &record, in)
	if err = cmp.Or(err, c.err); err != nil {
		return out, err
	}
	if out.Reply, err = encodeValue("the reply", &reply); err != nil || c.isReadOnly {
		return out, err
	}
	out.Actions = c.actions
	hasActions := len(out.Messages)+len(out.Timers) > 0
	if out.Deleted {
		out.Changed = c.Exists || hasActions
		return out, nil
	}
	next, err := encodeValue("the record of "+c.Key, &record)
	if err != nil {
		return out, err
	}
	if hasVersion(next) { // in a map of further fields, whose names may come from a request
		return out, errVersionField()
	}
	if !c.Exists {
		if stored.known, err = encodeValue("the empty record", new(R)); err != nil {
			return out, err
		}
	}
	switch {
	case bytes.Equal(next, stored.known): // a missing record stays missing
		out.Record, out.Changed = stored, hasActions
	case !c.Exists || bytes.Equal(stored.Value, stored.known):
		out.Record, out.Changed = Record{Value: next, known: next}, true
	default:
		out.Record, out.Changed = Record{Value: keepUnknown(stored.Value, stored.known, next), known: next}, true
	}
	return out, nil
}

func errVersionField() error {
	return wire.Invalid(versionField, "a record cannot have the field %s, which is Muster's", versionField)
}
