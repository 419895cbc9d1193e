package core

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"reflect"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/runtime/payload"
	"muster/runtime/store"
	"muster/wire"
)

// Record is a stored record. It is immutable, and the zero value is a record that does not exist.
type Record struct {
	Value []byte // as stored
	// known is Value after decoding and encoding it with this build's type. It lacks the fields that
	// only another build of the function has.
	known []byte
}

// Outcome is the result of a handler that has succeeded.
type Outcome struct {
	Record  Record
	Changed bool // there is something to store
	Reply   []byte
	Actions
}

// MaxBytes limits the size of a record, of a reply, and of the bodies of one run's actions together.
// A reaction gets two records in one NATS message.
const MaxBytes = payload.Max

var deterministic = json.Deterministic(true)

func decodeRecord[R any](value []byte) (Record, error) {
	var r R
	if !bytes.HasPrefix(bytes.TrimSpace(value), []byte("{")) {
		return Record{}, errors.New("not a JSON object")
	}
	if err := json.Unmarshal(value, &r); err != nil {
		return Record{}, err
	}
	known, err := json.Marshal(&r, deterministic)
	if bytes.Equal(known, value) {
		known = value
	}
	return Record{value, known}, err
}

func unmarshalUnlessEmpty[T any](data []byte, into *T) error {
	if len(bytes.TrimSpace(data)) == 0 {
		return nil
	}
	return json.Unmarshal(data, into)
}

// decodeBody decodes a request body strictly.
func decodeBody[In any](body []byte) (in In, err error) {
	if err := payload.Decode(body, &in); err != nil {
		return in, err
	}
	return in, payload.CheckRequired(body, reflect.TypeFor[In]())
}

func checkBody[In any](body []byte) error {
	_, err := decodeBody[In](body)
	return err
}

// Run runs the handler of an op of f, on a body that [Op.Check] accepts. The error is a [*wire.Error].
func (o *Op) Run(f *Function, in Input, stored Record, body []byte) (out Outcome, err error) {
	c := &Call{Input: in, Exists: stored.Value != nil, function: f}
	if err := store.CatchPanic(func() (err error) { out, err = o.run(c, stored, body); return err }); err != nil {
		return Outcome{}, handlerError(err, "the handler of "+o.Name)
	}
	switch {
	case len(out.Record.Value) > MaxBytes:
		return Outcome{}, store.TooLarge("the record of "+in.Key, len(out.Record.Value), MaxBytes)
	case len(out.Reply) > MaxBytes:
		return Outcome{}, store.TooLarge("the reply", len(out.Reply), MaxBytes)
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
	if out.Reply, err = json.Marshal(&reply, deterministic); err != nil {
		return out, wire.Errorf(wire.Internal, "the reply cannot be encoded as JSON, and nothing was stored").Because(err)
	}
	out.Actions = c.actions
	hasActions := len(out.Messages)+len(out.Timers) > 0
	if out.Deleted {
		out.Changed = c.Exists || hasActions
		return out, nil
	}
	next, err := json.Marshal(&record, deterministic)
	if err != nil {
		return out, wire.Errorf(wire.Internal, "the record cannot be encoded as JSON, and nothing was stored").Because(err)
	}
	if !c.Exists {
		stored.known, _ = json.Marshal(new(R), deterministic) // checkType has encoded the zero value
	}
	switch isSame := bytes.Equal(next, stored.known); {
	case isSame && c.Exists:
		out.Record, out.Changed = stored, hasActions
	case isSame && !hasActions:
	case !c.Exists || bytes.Equal(stored.Value, stored.known):
		out.Record, out.Changed = Record{next, next}, true
	default:
		out.Record, out.Changed = Record{keepUnknown(stored.Value, stored.known, next), next}, true
	}
	return out, nil
}

// Run runs a reaction of f, and returns its messages. The error is a [*wire.Error].
func (r *Reaction) Run(f *Function, in Input, t custom.Transition) ([]Message, error) {
	c := &Call{Input: in, Exists: len(t.After) > 0, function: f, isReaction: true}
	err := store.CatchPanic(func() error { return r.run(c, t) })
	if err = cmp.Or(err, c.err); err != nil {
		return nil, handlerError(err, "the reaction")
	}
	return c.actions.Messages, nil
}
