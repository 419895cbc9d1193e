// Package core holds the definition of a custom function, and runs its handlers as pure functions of
// a stored record and a request. Package host serves a definition on NATS, and package fntest runs
// it in memory. Start with [Function] and [Op.Run].
package core

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"muster/internal/custom"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Function is the definition of a custom function.
type Function struct {
	Name, Key string
	Record    reflect.Type
	Ops       map[string]*Op
	Effects   map[string]*Effect
	Reactions map[string]*Reaction // by kind of event
	sends     []string             // ops of other functions

	// Decode returns the record that a stored value holds.
	Decode func(value []byte) (Record, error)

	mistakes []error
}

// Of returns the definition behind a *fn.Function. Package fn sets it, and so can keep the
// definition out of its API.
var Of func(any) *Function

// builtInOps are the ops that every function has.
var builtInOps = []string{"view", "list", "schema"}

// New returns the definition of a function with records of type R.
func New[R any](name, key string) *Function {
	f := &Function{
		Name: name, Key: key, Record: reflect.TypeFor[R](), Decode: decodeRecord[R],
		Ops: map[string]*Op{}, Effects: map[string]*Effect{}, Reactions: map[string]*Reaction{},
	}
	f.check("function", custom.CheckName(name))
	f.check("key", custom.CheckWord(key))
	f.check("record", checkType[R]())
	return f
}

func (f *Function) check(what string, err error) {
	if err != nil {
		f.mistakes = append(f.mistakes, fmt.Errorf("%s: %w", what, err))
	}
}

// Err returns the mistakes in the definition.
func (f *Function) Err() error {
	all := slices.Concat(f.mistakes, codeMistakes(), []error{f.Grants().Check()})
	if len(f.Ops) == 0 {
		all = append(all, errors.New("the function has no op; add one with fn.Change"))
	}
	return errors.Join(all...)
}

// checkNew records a mistake unless name can be the name of a new op or effect.
func (f *Function) checkNew(what, name string, isTaken bool) {
	f.check(what, custom.CheckWord(name))
	if isTaken {
		f.check(what+" "+name, errors.New("the name is already in use"))
	}
}

// Op is an op that changes a record.
type Op struct {
	Name string
	// Describe returns the op for the runtime, which decodes each request and passes it to handle.
	Describe func(handle Handler) spec.Op
	// Check returns an error if the op would reject a request body as malformed.
	Check func(body []byte) error

	run func(c *Call, stored Record, body []byte) (Outcome, error)
}

// Request is a request whose body the runtime has validated.
type Request struct {
	Key    string
	Body   []byte
	Origin store.Origin
	Header map[string][]string
}

// Handler handles a request without blocking, and calls respond once.
type Handler func(ctx context.Context, r Request, respond func(any, error))

// AddOp adds an op to f.
func AddOp[R, In, Out any](f *Function, name, help string, handler func(*Call, *R, In) (Out, error)) {
	f.checkNew("op", name, f.Ops[name] != nil || slices.Contains(builtInOps, name))
	f.check("request of op "+name, checkType[In]())
	f.check("reply of op "+name, checkType[Out]())
	f.Ops[name] = &Op{
		Name: name, Check: checkBody[In],
		Describe: func(handle Handler) spec.Op {
			codes := append(definedCodes(), wire.RequestIDReused, wire.Contended, wire.CorruptRecord)
			op := spec.Op{Name: name, Description: help, IDs: []string{f.Key}, Changes: true, Required: true, Codes: codes}
			return spec.NewHotOp[In, Out](op, func(ctx context.Context, r *spec.Request[In], respond func(any, error)) {
				handle(ctx, Request{r.IDs[0], r.Data, r.Origin, r.Header}, respond)
			})
		},
		run: func(c *Call, stored Record, body []byte) (Outcome, error) {
			return runHandler(c, stored, body, handler)
		},
	}
}

// Effect is a handler that may do I/O.
type Effect struct {
	Check func(body []byte) error // as for an [Op]
	Run   func(ctx context.Context, id, key string, body []byte) error
}

// AddEffect adds an effect to f.
func AddEffect[In any](f *Function, name string, handler func(ctx context.Context, id, key string, in In) error) {
	f.checkNew("effect", name, f.Effects[name] != nil)
	f.check("request of effect "+name, checkType[In]())
	f.Effects[name] = &Effect{Check: checkBody[In], Run: func(ctx context.Context, id, key string, body []byte) error {
		in, err := decodeBody[In](body)
		if err != nil {
			return err
		}
		return store.CatchPanic(func() error { return handler(ctx, id, key, in) })
	}}
}

// Reaction is a handler of events.
type Reaction struct {
	run func(c *Call, t custom.Transition) error
}

// AddReaction adds a reaction to f.
func AddReaction[T any](f *Function, kind string, reaction func(c *Call, before, after T)) {
	if f.Reactions[kind] != nil {
		f.check("reaction to "+kind, errors.New("there already is one; handle both cases in it"))
	}
	f.Reactions[kind] = &Reaction{func(c *Call, t custom.Transition) error {
		var before, after T
		for _, state := range []struct {
			value []byte
			into  *T
		}{{t.Before, &before}, {t.After, &after}} {
			if err := unmarshalUnlessEmpty(state.value, state.into); err != nil {
				return wire.Errorf(wire.CorruptRecord, "the record of %s %s does not decode into %T", kind, c.Key, before).Because(err)
			}
		}
		reaction(c, before, after)
		return nil
	}}
}

// AddSends declares ops that f sends to.
func (f *Function) AddSends(ops []string) {
	for _, op := range ops {
		if !strings.HasPrefix(op, f.Name+".") {
			f.sends = append(f.sends, op)
		}
	}
}

// Grants returns the access to other functions that f needs.
func (f *Function) Grants() custom.Grants {
	g := custom.Grants{Sends: slices.Compact(slices.Sorted(slices.Values(f.sends)))}
	g.Events = slices.DeleteFunc(slices.Sorted(maps.Keys(f.Reactions)), func(kind string) bool { return kind == f.Name })
	return g
}
