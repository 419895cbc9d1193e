package jstest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/grafana/sobek"

	"muster/fn"
	"muster/fn/fntest"
	"muster/internal/fn/core"
	"muster/internal/fn/script"
	"muster/wire"
)

// This file implements the Runner of muster.d.ts.

// thrower turns the failures that fntest reports into exceptions of the test.
type thrower struct {
	testing.TB // nil; fntest calls only the methods below
	vm         *sobek.Runtime
	context    func() context.Context
}

func (thrower) Helper()                             {}
func (t thrower) Context() context.Context          { return t.context() }
func (t thrower) Fatal(args ...any)                 { t.throw("", fmt.Sprint(args...)) }
func (t thrower) Fatalf(format string, args ...any) { t.throw("", fmt.Sprintf(format, args...)) }
func (t thrower) Errorf(format string, args ...any) { t.Fatalf(format, args...) }

func (t thrower) throw(code wire.Code, message string) {
	e, err := t.vm.New(t.vm.Get("Error"), t.vm.ToValue(message))
	if err = errors.Join(err, e.Set("code", string(code))); err != nil {
		panic(err)
	}
	panic(e)
}

func (t thrower) check(err error) {
	if e, isWire := err.(*wire.Error); isWire { //nolint:errorlint // joined mistakes have their own text
		t.throw(e.Code, string(e.Code)+": "+e.Message)
	} else if err != nil {
		t.Fatal(err)
	}
}

// start loads the function into an engine of its own, as a node does.
func (s *suite) start(ctx context.Context, file *script.Script, fetch sobek.Value) *sobek.Object {
	t := thrower{vm: file.VM, context: func() context.Context { return ctx }}
	guest, err := script.Open(s.function, s.out, func(guest *script.Script) { context.AfterFunc(ctx, guest.Interrupt) })
	if err != nil {
		t.Fatalf("the function %v", err)
	}
	def, err := core.FromGuest(guest.Ask)
	t.check(err)
	f := fn.New[jsontext.Value](def.Name, def.Key)
	core.Replace(f, def)
	r := fntest.New(t, f)

	toJS := func(value any) sobek.Value {
		text, err := json.Marshal(value)
		t.check(err)
		decoded, err := file.Decode(text)
		t.check(err)
		return decoded
	}
	toJSON := func(v sobek.Value) *jsontext.Value {
		if v == nil || sobek.IsUndefined(v) || sobek.IsNull(v) {
			return nil
		}
		return new(jsontext.Value(file.Encode("the test's value", v)))
	}
	body := func(v sobek.Value) jsontext.Value {
		if value := toJSON(v); value != nil {
			return *value
		}
		return jsontext.Value("{}")
	}
	// fntest takes a panic in OnFetch for one of an effect, so the test's exception is thrown again later.
	var thrown error
	answer, hasAnswer := sobek.AssertFunction(fetch)
	r.OnFetch = func(request wire.Fetch) (response wire.FetchResponse) {
		if !hasAnswer {
			thrown = fmt.Errorf("the function fetches %s; answer that with start({ fetch })", request.URL)
		} else if value, err := answer(nil, toJS(request)); err != nil {
			thrown = fmt.Errorf("the test's fetch %w", file.Explain(err))
		} else if json.Unmarshal(body(value), &response, json.RejectUnknownMembers(true)) != nil || response.Status == 0 {
			thrown = errors.New("the test's fetch must return a response, such as { status: 200, json: {} }")
		}
		return response
	}
	r.OnDeadLetter = func(err error) {
		if thrown == nil {
			thrown = fmt.Errorf("dead letter: %w", err)
		}
	}
	rethrow := func() {
		err := thrown
		thrown = nil
		t.check(err)
	}

	runner := file.VM.NewObject()
	t.check(errors.Join(
		runner.Set("call", func(op, key string, in sobek.Value) sobek.Value {
			reply, err := fntest.Call[jsontext.Value](r, op, key, body(in))
			t.check(err)
			rethrow()
			return toJS(reply)
		}),
		runner.Set("record", func(key string) sobek.Value {
			if record, exists := r.Record(key); exists {
				return toJS(record)
			}
			return sobek.Null()
		}),
		runner.Set("put", func(key string, version int, record sobek.Value) { fntest.Put(r, key, version, body(record)) }),
		runner.Set("advance", func(ms int64) { r.Advance(time.Duration(ms) * time.Millisecond); rethrow() }),
		runner.Set("event", func(kind, key string, before, after sobek.Value) {
			fntest.Event(r, fn.Source[jsontext.Value](kind), key, toJSON(before), toJSON(after))
			rethrow()
		}),
		runner.Set("publish", func(subject string, in sobek.Value) { fntest.Publish(r, subject, body(in)); rethrow() }),
		runner.Set("reply", func(op string, reply sobek.Value) { fntest.Reply(r, op, body(reply), nil); rethrow() }),
		runner.Set("sent", func() sobek.Value { return toJS(sends(r.Sent)) }),
	))
	return runner
}

type send struct {
	Op   string         `json:"op"`
	Keys []string       `json:"keys"`
	Body jsontext.Value `json:"body"`
}

func sends(all []fntest.Send) (converted []send) {
	for _, s := range all {
		converted = append(converted, send{s.Op, s.Keys, jsontext.Value(s.Body)})
	}
	return converted
}
