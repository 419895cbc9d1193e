package core

import (
	"context"
	"reflect"
	"slices"

	"muster/internal/custom"
	"muster/internal/schema"
	"muster/runtime/payload"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Kind says who may request an op, and whether it changes a record.
type Kind int

// Kinds of ops.
const (
	Public   Kind = iota // anyone who may call the function
	ReadOnly             // also readers
	Private              // only the function's own sends, timers, schedules and results
)

// Prefixes of the names in the subjects of a private op's triggers. No user's name has an underscore,
// and no other user's permissions cover the second key of those subjects; see [custom.JobKeys].
const (
	privatePrefix = "private_"
	resultPrefix  = "result_" // the body is a result, which may have unknown fields
)

// Op is an op on one record.
type Op struct {
	Name string
	Kind Kind

	spec     spec.Op // without a handler
	describe func(spec.Op, Handler) spec.Op
	run      func(c *Call, stored Record, body []byte) (Outcome, error)

	replyRules *schema.Rules
	makeOpen   func(*spec.Op) // for a guest, switches to the schema that allows unknown fields
}

// Request is a request whose body the runtime has validated.
type Request struct {
	Key    string // as typed
	Body   []byte
	Caller string
	Origin store.Origin
	Header map[string][]string
}

// Handler handles a request without blocking, and calls respond once.
type Handler func(ctx context.Context, r Request, respond func(any, error))

// AddOp adds an op to f.
func AddOp[R, In, Out any](f *Function, kind Kind, name, help string, handler func(*Call, *R, In) (Out, error)) {
	op := addUnchecked[In, Out](f, kind, name, help, func(c *Call, stored Record, body []byte) (Outcome, error) {
		return runHandler(c, stored, body, handler)
	})
	op.spec.Validate = requestCheck[In](f, "request of op "+name)
	op.replyRules = compileRules[Out](f, "reply of op "+name, schema.CompileEncoded)
}

// addUnchecked adds an op that checks no more than decoding into In does.
func addUnchecked[In, Out any](f *Function, kind Kind, name, help string, run func(*Call, Record, []byte) (Outcome, error)) *Op {
	f.checkNew("op", name)
	describe := func(op spec.Op, handle Handler) spec.Op {
		return spec.NewHotOp[In, Out](op, func(ctx context.Context, r *spec.Request[In], respond func(any, error)) {
			handle(ctx, Request{KeyOf(r.IDs[len(r.IDs)-1]), r.Data, r.Caller, r.Origin, r.Header}, respond)
		})
	}
	f.Ops[name] = &Op{
		Name: name, Kind: kind, describe: describe, run: run,
		spec: describe(spec.Op{
			Name: name, Description: help, IDs: []string{f.Key}, Changes: kind != ReadOnly, ReadOnly: kind == ReadOnly,
			TextKey: true, Required: true,
		}, nil),
	}
	return f.Ops[name]
}

// lenient returns op, which describes o, such that it ignores unknown fields.
func (o *Op) lenient(op spec.Op) spec.Op {
	if op.Lenient = true; o.makeOpen != nil {
		o.makeOpen(&op)
	}
	return op
}

// KeyOf returns the key that a token stands for. A token that was written by hand stands for itself.
func KeyOf(token string) string {
	if key, ok := wire.UnescapeKey(token); ok {
		return key
	}
	return token
}

// Check returns an error if the op would reject a request body as malformed.
func (o *Op) Check(body []byte) error { return o.spec.Check(body) }

// Digest returns the hash by which the runtime identifies a body that [Op.Check] accepts.
func (o *Op) Digest(body []byte) (string, error) {
	request, _ := o.spec.Types()
	decoded := reflect.New(request).Interface()
	if err := payload.DecodeLenient(body, decoded); err != nil {
		return "", err
	}
	return payload.Digest(decoded)
}

// CheckResult is like [Op.Check] for the result of an effect or a send.
func (o *Op) CheckResult(body []byte) error {
	lenient := o.lenient(o.spec)
	return lenient.Check(body)
}

// Describe returns the op for the runtime, which decodes each request and passes it to handle. A private
// op gives two, which only triggers may request.
func (o *Op) Describe(handle Handler) []spec.Op {
	op := o.spec
	op.Codes = slices.Concat(op.Codes, definedCodes(), []wire.Code{wire.CorruptRecord})
	if op.Changes {
		op.Codes = append(op.Codes, wire.RequestIDReused, wire.Contended)
	}
	if o.Kind != Private {
		return []spec.Op{o.describe(op, handle)}
	}
	op.Name, op.IDs = privatePrefix+o.Name, custom.JobKeys(op.IDs[0])
	result := o.lenient(op)
	result.Name, result.Codes = resultPrefix+o.Name, slices.Clone(op.Codes)
	return []spec.Op{o.describe(op, handle), o.describe(result, handle)}
}

// To returns m, addressed to one of f's own ops on the record with the given key.
func (f *Function) To(m Message, op, key string) Message {
	m.Queue, m.Op, m.Keys = f.Name, op, []string{wire.EscapeKey(key)}
	if o := f.Ops[op]; o != nil && o.Kind == Private {
		m.Op, m.Keys = privatePrefix+op, custom.JobKeys(m.Keys[0])
	}
	return m
}

// checkDepth rejects a body that Muster could not embed in its own values.
func checkDepth(body []byte) error {
	if custom.DeeperThan(body, custom.MaxDepth) {
		return wire.Invalid("", "the body's arrays and objects are nested more than %d deep", custom.MaxDepth)
	}
	return nil
}
