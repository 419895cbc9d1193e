// Package fntest runs a function in memory, for tests that need no server. Start with [New]:
//
//	r := fntest.New(t, counter())
//	reply, err := fntest.Call[Counter](r, "add", "k", Add{By: 2})
//
// Requests are decoded, limited and stored as on a server. The function's sends to itself, its effects
// and its reactions to itself run before a call returns, and its timers run in [Runner.Advance]. A
// failure that a server would dead-letter fails the test, unless [Runner.OnDeadLetter] is set.
//
// Every handler runs twice, and the test fails if the results differ. A server may also run it
// several times.
package fntest

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/go-json-experiment/json"

	"muster/fn"
	"muster/fn/internal/core"
	"muster/internal/custom"
	"muster/wire"
)

// Runner holds the records and timers of a function whose records have the type R.
type Runner[R any] struct {
	// Now is the fake time. Only Advance moves it.
	Now time.Time
	// Sent lists the sends to other functions, which are not run.
	Sent []Send
	// OnDeadLetter, if not nil, gets the error of each send, timer, effect or reaction that fails.
	// Nothing is retried.
	OnDeadLetter func(error)

	t       testing.TB
	def     *core.Function
	records map[string]core.Record
	timers  map[timerID]*core.Timer
	pending []func() error
	ids     int
}

// Send is a send to another function.
type Send struct {
	Op   string // FUNCTION.OP
	Keys []string
	Body string // JSON
}

type timerID struct{ key, name string }

// New returns a Runner without records. It fails the test if f's definition has a mistake.
func New[R any](t testing.TB, f *fn.Function[R]) *Runner[R] {
	t.Helper()
	def := core.Of(f)
	if err := def.Err(); err != nil {
		t.Fatal(err)
	}
	return &Runner[R]{
		Now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC),
		t:   t, def: def, records: map[string]core.Record{}, timers: map[timerID]*core.Timer{},
	}
}

// Call requests an op, and returns its reply. The error is a [*wire.Error] that wraps the handler's
// error, so errors.Is finds an error from [fn.Code].
func Call[Out, R, In any](r *Runner[R], op, key string, in In) (out Out, err error) {
	r.t.Helper()
	reply, err := r.run(op, key, encode(r.t, in), 0)
	if r.drain(); err != nil {
		return out, err
	}
	if err := json.Unmarshal(reply, &out, json.RejectUnknownMembers(true)); err != nil {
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
		if err := json.Unmarshal(value, &record); err != nil {
			r.t.Fatalf("decode the record of %s: %v", key, err)
		}
	}
	return record, value != nil
}

// Advance moves the time forward, and fires each timer when it is due.
func (r *Runner[R]) Advance(d time.Duration) {
	r.t.Helper()
	end := r.Now.Add(d)
	for len(r.timers) > 0 {
		id := slices.MinFunc(slices.Collect(maps.Keys(r.timers)), func(a, b timerID) int {
			return cmp.Or(r.timers[a].Due.Compare(r.timers[b].Due), cmp.Compare(a.key, b.key), cmp.Compare(a.name, b.name))
		})
		timer := r.timers[id]
		if timer.Due.After(end) {
			break
		} else if timer.Due.After(r.Now) {
			r.Now = timer.Due
		}
		delete(r.timers, id)
		r.later("timer "+id.name+" of "+id.key, timer.Hops, func() error {
			_, err := r.run(timer.Op, id.key, timer.Body, timer.Hops)
			return err
		})
		r.drain()
	}
	r.Now = end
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
	op := r.def.Ops[name]
	if op == nil {
		r.t.Fatalf("the function has no op %s", name)
	}
	if err := cmp.Or(wire.CheckName(r.def.Key, key), op.Check(body)); err != nil {
		return nil, err
	}
	in, before := r.input(key, hops), r.records[key]
	out, err := op.Run(r.def, in, before, body)
	if again, errAgain := op.Run(r.def, in, before, body); !reflect.DeepEqual(out, again) || (err == nil) != (errAgain == nil) {
		r.t.Errorf("two runs of %s had different results; a handler may depend only on its Call, record and request", name)
	}
	if err != nil || !out.Changed {
		return out.Reply, err
	}
	r.records[key] = out.Record
	for name, timer := range out.Timers {
		if r.timers[timerID{key, name}] = timer; timer == nil {
			delete(r.timers, timerID{key, name})
		}
	}
	r.send(out.Messages)
	if r.def.Reactions[r.def.Name] != nil {
		r.react(r.def.Name, key, custom.Transition{Before: before.Value, After: out.Record.Value}, hops)
	}
	return out.Reply, nil
}

func (r *Runner[R]) react(kind, key string, change custom.Transition, hops int) {
	r.later("reaction to "+kind+" "+key, 0, func() error {
		messages, err := r.def.Reactions[kind].Run(r.def, r.input(key, hops), change)
		r.send(messages)
		return err
	})
}

func (r *Runner[R]) send(messages []core.Message) {
	for _, m := range messages {
		switch key := m.Keys[len(m.Keys)-1]; m.Queue {
		case r.def.Name:
			r.later("send to "+m.Op+" of "+key, m.Hops, func() error {
				_, err := r.run(m.Op, key, m.Body, m.Hops)
				return err
			})
		case custom.Jobs(r.def.Name):
			r.later("effect "+m.Op+" of "+key, m.Hops, func() error { return r.def.Effects[m.Op].Run(r.t.Context(), m.ID, key, m.Body) })
		default:
			r.Sent = append(r.Sent, Send{m.Queue + "." + m.Op, m.Keys, string(m.Body)})
		}
	}
}

// later queues background work for drain.
func (r *Runner[R]) later(what string, hops int, work func() error) {
	r.pending = append(r.pending, func() (err error) {
		if hops > wire.HopsMax {
			err = wire.Errorf(wire.HopLimitExceeded, "a chain of more than %d sends led to this one", wire.HopsMax)
		} else if err = work(); err == nil {
			return nil
		}
		return fmt.Errorf("%s: %w", what, err)
	})
}

func (r *Runner[R]) drain() {
	r.t.Helper()
	for len(r.pending) > 0 {
		work := r.pending[0]
		r.pending = r.pending[1:]
		if err := work(); err != nil && r.OnDeadLetter != nil {
			r.OnDeadLetter(err)
		} else if err != nil {
			r.t.Errorf("dead letter: %v", err)
		}
	}
}
