package core

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/invopop/jsonschema"

	"muster/internal/custom"
	"muster/internal/fn/protocol"
	"muster/internal/schema"
	"muster/runtime/spec"
	"muster/wire"
)

// This file builds the definition of a function whose handlers are in a guest. A guest is not trusted.

// object is the Go type of a guest's records, requests and replies.
type object = map[string]jsontext.Value

// These limits bound what a guest's schemas cost the replica's own process, which has no sandbox.
const (
	maxDescription      = custom.MaxDefinition / 2
	maxDescriptionDepth = 48
	maxAllPatterns      = 10 * schema.MaxPatternSize // in all schemas together
)

// guest holds what only the definition of a guest has.
type guest struct {
	ask         protocol.Guest
	meter       schema.Meter // may be nil
	description protocol.Description
	recordTypes *schema.Rules // nil if the record has no schema
	patterns    int           // their size so far
}

// FromGuest asks a guest for its description, and returns its definition or the mistakes in it.
func FromGuest(ask protocol.Guest) (*Function, error) { return FromMeteredGuest(ask, nil) }

// FromMeteredGuest is like [FromGuest], and charges meter for the checks against the guest's schemas. Such a
// check may then fail with a retryable error.
func FromMeteredGuest(ask protocol.Guest, meter schema.Meter) (*Function, error) {
	g := &guest{ask: ask, meter: meter}
	reply, err := ask(protocol.Request{Type: protocol.TypeDescribe})
	switch d := reply.Function; {
	case err != nil:
		return nil, err
	case reply.Error != nil:
		return nil, errors.New(describeFailure(*reply.Error))
	case d.Kind() != '{':
		return nil, errors.New("the reply to describe has no object in the field function")
	case len(d) > maxDescription || custom.DeeperThan(d, maxDescriptionDepth):
		return nil, fmt.Errorf("the function's description may have %d bytes, nested %d deep; use smaller schemas", maxDescription, maxDescriptionDepth)
	}
	if err := json.Unmarshal(reply.Function, &g.description, json.RejectUnknownMembers(true)); err != nil {
		return nil, describeMalformed(err)
	}
	f := g.define()
	if len(g.description.Ops) == 0 {
		return nil, errors.New("the function has no op")
	}
	return f, f.Err()
}

func describeMalformed(err error) error {
	e, ok := errors.AsType[*json.SemanticError](err)
	switch {
	case ok && errors.Is(err, json.ErrUnknownName):
		return fmt.Errorf("the function's description has the unknown field %s", fieldPath(nil, e.JSONPointer))
	case ok:
		return fmt.Errorf("the field %s of the function's description has the wrong type", fieldPath(nil, e.JSONPointer))
	}
	return fmt.Errorf("the function's description is malformed: %w", err)
}

func (g *guest) define() *Function {
	d := g.description
	f := New[struct{}](d.Name, cmp.Or(d.Key, "key"))
	f.guest, f.Record, f.decode = g, reflect.TypeFor[object](), g.decode
	if d.Record != nil {
		f.RecordSchema, f.recordRules = g.output(f, "record", d.Record)
		g.recordTypes = schema.TypesOf(f.RecordSchema)
	}
	for _, code := range slices.Sorted(maps.Keys(d.Errors)) {
		f.check("errors", checkCode(code, d.Errors[code], 0))
	}
	for _, name := range slices.Sorted(maps.Keys(d.Ops)) {
		g.addOp(f, name, d.Ops[name])
	}
	for _, kind := range d.On {
		f.Reactions[kind] = &Reaction{func(c *Call, t custom.Transition) error { return g.react(c, kind, t) }}
	}
	for _, op := range slices.Sorted(maps.Keys(d.Webhooks)) {
		f.AddWebhook(op, d.Webhooks[op])
	}
	for _, subject := range slices.Sorted(maps.Keys(d.Subjects)) {
		f.AddSubscription(subject, d.Subjects[subject])
	}
	for _, s := range d.Schedules {
		f.AddSchedule(s.When, s.Op, s.Key)
	}
	if d.ExpireMS != 0 {
		f.SetExpiry(fromMillis(d.ExpireMS))
	}
	f.AddSends(d.Sends)
	f.AddOrigins(d.Origins)
	f.AddSecrets(d.Secrets)
	return f
}

// fromMillis saturates at about a century.
func fromMillis(ms float64) time.Duration {
	const limit = 3e12
	return time.Duration(min(max(ms, -limit), limit) * float64(time.Millisecond))
}

// compile returns a schema with its rules, which are nil if there is no schema or it is a mistake.
func (g *guest) compile(f *Function, what string, text jsontext.Value, isOpen bool) (s *jsonschema.Schema, rules *schema.Rules) {
	s, err := schema.Written(text).Parse(isOpen)
	size := schema.PatternSize(s)
	if !isOpen { // each schema is compiled that way once, and first
		g.patterns += size
	}
	switch {
	case err != nil || text == nil:
	case size > schema.MaxPatternSize || size > 0 && g.patterns > maxAllPatterns:
		err = errors.New("the patterns are too large; use maxLength instead of large counts, or check the value in the handler")
	case g.description.EnforcesSchemas:
		rules = schema.FromPublished(s)
	default:
		rules, err = schema.Enforce(s)
	}
	if !isOpen {
		f.check(what, err)
	}
	return s, rules.Metered(g.meter)
}

// output returns the schema to publish for a record or a reply, and the rules to enforce.
func (g *guest) output(f *Function, what string, text jsontext.Value) (*jsonschema.Schema, *schema.Rules) {
	published, _ := schema.Written(text).Parse(true) // compile reports the error
	if _, rules := g.compile(f, what, text, false); !g.description.EnforcesSchemas {
		return published, rules
	}
	return published, nil
}

func (g *guest) addOp(f *Function, name string, d protocol.Op) {
	kind, isKnown := map[string]Kind{"": Public, protocol.KindRead: ReadOnly, protocol.KindPrivate: Private}[d.Kind]
	if !isKnown {
		f.check("op "+name, fmt.Errorf("the kind must be %s, %s or omitted", protocol.KindRead, protocol.KindPrivate))
	}
	op := addUnchecked[object, object](f, kind, name, d.Help, func(c *Call, stored Record, body []byte) (Outcome, error) {
		return g.runOp(c, name, stored, body)
	})
	strict, strictRules := g.compile(f, "request of op "+name, d.Request, false)
	open := sync.OnceValues(func() (*jsonschema.Schema, *schema.Rules) { return g.compile(f, "", d.Request, true) })
	op.spec.RequestSchema, op.spec.Validate, op.spec.Required = strict, bodyCheck(strictRules), false
	op.makeOpen = func(o *spec.Op) {
		published, rules := open()
		o.RequestSchema, o.Validate = published, bodyCheck(rules)
	}
	op.spec.ReplySchema, op.replyRules = g.output(f, "reply of op "+name, d.Reply)
	op.spec.Codes = slices.Sorted(maps.Keys(g.description.Errors))
}

// decode checks the types in a record of the current version.
func (g *guest) decode(value []byte) (Record, error) {
	if !jsontext.Value(value).IsValid() {
		return Record{}, errors.New("not valid JSON")
	} else if v := g.recordTypes.Check(value); v != nil {
		return Record{}, &DecodeError{Problem: "does not fit the record's schema: " + describeViolation(v) + "; if the field's type has changed, add an upgrade"}
	}
	return Record{Value: value, known: value}, nil
}

// Current returns a decoded record in the function's version. It may run the guest, which
// [Function.Decode] must not, because the store takes any failure there for a corrupt record. The error
// is a [*wire.Error].
func (f *Function) Current(r Record) (Record, error) {
	if !r.IsOld() {
		return r, nil
	}
	reply, err := f.guest.ask(protocol.Request{Type: protocol.TypeUpgrade, Record: r.Value, Version: r.oldVersion})
	if err != nil {
		return Record{}, err
	}
	var value []byte
	if reply.Error != nil {
		err = errors.New(describeFailure(*reply.Error))
	} else if value, err = normalize("the upgraded record", reply.Record); err == nil {
		r, err = f.decode(value)
	}
	if err != nil {
		problem := &DecodeError{Problem: "cannot be upgraded: " + messageOf(err)}
		return Record{}, wire.Errorf(wire.CorruptRecord, "the record %v", problem).Because(problem)
	}
	return r, nil
}

func messageOf(err error) string {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return e.Message
	}
	return err.Error()
}
