// Package fntest runs a function in memory, for tests that need no server. Start with [New]:
//
//	r := fntest.New(t, counter())
//	reply, err := fntest.Call[Counter](r, "add", "k", Add{By: 2})
//
// Requests are decoded, limited and stored as on a server. The function's sends to itself, its effects
// and its reactions to itself run before a call returns, and its timers, schedules and expiry run in
// [Runner.Advance]. An effect gets one attempt, so a [fn.Call.ReplyTo] gets any error at once. A
// failure that a server would dead-letter fails the test, unless [Runner.OnDeadLetter] is set.
//
// Every handler runs twice, and the test fails if the results differ. A server may also run it
// several times.
package fntest

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/go-json-experiment/json"

	"muster/fn"
	"muster/internal/custom"
	"muster/internal/exact"
	"muster/internal/fn/core"
	"muster/wire"
)

// Runner holds the records and timers of a function whose records have the type R.
type Runner[R any] struct {
	// Now is the fake time. Only Advance and Outage move it.
	Now time.Time
	// Caller is the [fn.Call.Caller] of the requests that [Call] makes.
	Caller string
	// Sent lists the sends to other functions, which are not run; see [Reply].
	Sent []Send
	// OnDeadLetter, if not nil, gets the error of each send, timer, effect or reaction that fails.
	// Nothing is retried.
	OnDeadLetter func(error)
	// OnFetch answers each [fn.Call.Fetch]. Without it, a fetch fails the test.
	OnFetch func(wire.Fetch) wire.FetchResponse

	t       testing.TB
	def     *core.Function
	records map[string]core.Record
	changed map[string]time.Time // when each record last changed
	timers  map[timerID]*core.Timer
	ticks   []time.Time // of def.Schedules; nil until the time first moves
	awaited []awaited
	pending []func() error
	ids     int
}

// Send is a send to another function.
type Send struct {
	Op   string   // FUNCTION.OP
	Keys []string // as typed
	Body string   // JSON
}

type timerID struct{ key, name string }

// New returns a Runner without records. It fails the test if f's definition has a mistake.
func New[R any](t testing.TB, f *fn.Function[R]) *Runner[R] {
	t.Helper()
	def := core.Of(f)
	if err := def.Err(); err != nil {
		t.Fatal(err)
	}
	r := &Runner[R]{
		Now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC),
		t:   t, def: def, records: map[string]core.Record{}, changed: map[string]time.Time{}, timers: map[timerID]*core.Timer{},
	}
	def.Fetcher = func(_ context.Context, _ string, request wire.Fetch) (wire.FetchResponse, error) {
		if r.OnFetch == nil {
			t.Errorf("the function fetches %s, and the test has not said what the response is", request.URL)
			return wire.FetchResponse{}, errors.New("there is no response")
		}
		return r.OnFetch(request), nil
	}
	return r
}

// Call requests an op, and returns its reply. The error is a [*wire.Error] that wraps the handler's
// error, so errors.Is finds an error from [fn.Code].
func Call[Out, R, In any](r *Runner[R], op, key string, in In) (out Out, err error) {
	r.t.Helper()
	if o := r.def.Ops[op]; o != nil && o.Kind == core.Private {
		r.t.Fatalf("op %s is private, so no caller can request it", op)
	}
	request := r.input(key, 0)
	request.Caller = r.Caller
	reply, err := r.apply(r.op(op), (*core.Op).Check, request, encode(r.t, in))
	if r.drain(); err != nil {
		return out, err
	}
	if err := exact.Unmarshal(reply, &out, json.RejectUnknownMembers(true)); err != nil {
		r.t.Fatalf("the reply of %s is not a %T: %v", op, out, err)
	}
	return out, nil
}

// Event passes a change of another function's record to the reaction for source. before is nil for a
// new record, and after is nil for a deleted one.
func Event[T, R any](r *Runner[R], source fn.Source[T], key string, before, after *T) {
	r.t.Helper()
	if r.def.Reactions[string(source)] == nil {
		r.t.Fatalf("the function has no reaction to %s", source)
	}
	var change custom.Transition
	if before != nil {
		change.Before = encode(r.t, before)
	}
	if after != nil {
		change.After = encode(r.t, after)
	}
	r.react(string(source), key, change, 0)
	r.drain()
}

// Record returns the record of a key, and whether it exists.
func (r *Runner[R]) Record(key string) (record R, exists bool) {
	r.t.Helper()
	value := r.records[key].Value
	if value != nil {
		if err := exact.Unmarshal(value, &record); err != nil {
			r.t.Fatalf("decode the record of %s: %v", key, err)
		}
	}
	return record, value != nil
}

// Put stores a record as an earlier build of the function would have, to test an [fn.Upgrade]. A function
// without upgrades writes the version 1.
func Put[T, R any](r *Runner[R], key string, version int, record T) {
	r.t.Helper()
	decoded, err := r.def.Decode(core.WithVersion(encode(r.t, record), version))
	if err == nil {
		decoded, err = r.def.Current(decoded)
	}
	if err != nil {
		r.t.Fatalf("the record of %s cannot be decoded: it %v", key, err)
	}
	r.records[key], r.changed[key] = decoded, r.Now
}

// Reply answers the oldest send to op, such as "stock.reserve", that [fn.Call.ReplyTo] awaits. If err
// is not nil, it is the send's final failure; make one with [fn.Code].
func Reply[T, R any](r *Runner[R], op string, reply T, err error) {
	r.t.Helper()
	i := slices.IndexFunc(r.awaited, func(a awaited) bool { return a.Function+"."+a.Op == op })
	if i < 0 {
		r.t.Fatalf("no send to %s awaits its reply", op)
	}
	a := r.awaited[i]
	r.awaited = slices.Delete(r.awaited, i, i+1)
	r.later(a.Name(), 0, func() error { return r.finish(a, encode(r.t, reply), err) })
	r.drain()
}

func encode[T any](t testing.TB, v T) []byte {
	t.Helper()
	data, err := json.Marshal(v, json.Deterministic(true))
	if err != nil {
		t.Fatalf("encode %T: %v", v, err)
	}
	return data
}

func (r *Runner[R]) input(key string, hops int) core.Input {
	r.ids++
	return core.Input{Key: key, ID: "id" + strconv.Itoa(r.ids), Time: r.Now, Hops: hops}
}

// run applies one request, and queues the work that follows from it.
func (r *Runner[R]) run(name, key string, body []byte, hops int) (reply []byte, err error) {
	r.t.Helper()
	return r.apply(r.op(name), (*core.Op).Check, r.input(key, hops), body)
}

func (r *Runner[R]) op(name string) *core.Op {
	r.t.Helper()
	if r.def.Ops[name] == nil {
		r.t.Fatalf("the function has no op %s", name)
	}
	return r.def.Ops[name]
}

func (r *Runner[R]) apply(op *core.Op, check func(*core.Op, []byte) error, in core.Input, body []byte) (reply []byte, err error) {
	r.t.Helper()
	if err := cmp.Or(wire.CheckKey(r.def.Key, in.Key), check(op, body)); err != nil {
		return nil, err
	}
	before := r.records[in.Key]
	if r.def.Expired(r.changed[in.Key], r.Now) { // after an outage, a timer may come before the deletion
		before = core.Record{}
	}
	out, err := op.Run(r.def, in, before, body)
	if again, errAgain := op.Run(r.def, in, before, body); !reflect.DeepEqual(out, again) || (err == nil) != (errAgain == nil) {
		r.t.Errorf("two runs of %s had different results; a handler may depend only on its Call, record and request", op.Name)
	}
	if err == nil && out.Changed {
		r.store(in.Key, out, in.Hops)
	}
	return out.Reply, err
}

// store applies the outcome of a handler.
func (r *Runner[R]) store(key string, out core.Outcome, hops int) {
	before := r.records[key]
	if r.records[key], r.changed[key] = out.Record, r.Now; out.Record.Value == nil {
		delete(r.changed, key)
	}
	for name, timer := range out.Timers {
		if r.timers[timerID{key, name}] = timer; timer == nil {
			delete(r.timers, timerID{key, name})
		}
	}
	r.send(out.Messages)
	if r.def.Reactions[r.def.Name] != nil {
		r.react(r.def.Name, key, custom.Transition{Before: r.def.Encode(before), After: r.def.Encode(out.Record)}, hops)
	}
}
