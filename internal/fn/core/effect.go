package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/custom"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// This file defines effects, and how the outcome of an effect or a send returns to an op.

// The default and the longest time limit of an attempt at an effect.
const (
	EffectTimeout    = 30 * time.Second
	MaxEffectTimeout = 12 * time.Hour
)

// Effect is a handler that may do I/O.
type Effect struct {
	Name    string
	Timeout time.Duration

	request spec.Op // checks the bodies
	run     func(ctx context.Context, id, key string, body []byte) (result []byte, err error)
}

// AddEffect adds an effect to f.
func AddEffect[In, Out any](f *Function, name string, timeout time.Duration, handler func(ctx context.Context, id, key string, in In) (Out, error)) {
	f.checkNew("effect", name)
	addEffect(f, name, timeout, handler)
}

func addEffect[In, Out any](f *Function, name string, timeout time.Duration, handler func(ctx context.Context, id, key string, in In) (Out, error)) {
	validate := requestCheck[In](f, "request of effect "+name)
	f.check("result of effect "+name, checkType[Out]())
	if timeout <= 0 || timeout > MaxEffectTimeout {
		f.check("effect "+name, fmt.Errorf("the time limit must be positive and at most %v, not %v", MaxEffectTimeout, timeout))
	}
	request := spec.Op{Required: true, Validate: validate}.WithTypes(reflect.TypeFor[In](), nil)
	f.Effects[name] = &Effect{name, timeout, request, func(ctx context.Context, id, key string, body []byte) ([]byte, error) {
		var in In
		if err := unmarshalUnlessEmpty(body, &in); err != nil {
			return nil, wire.AsError(err)
		}
		out, err := handler(ctx, id, key, in)
		if err != nil {
			return nil, err
		}
		result, err := encodeValue("its result", &out)
		if err != nil { // a status below 500 would say that the effect has not happened
			return nil, wire.Errorf(wire.Internal, "the effect has succeeded, but %s", wire.AsError(err).Message).Because(err)
		}
		return result, nil
	}}
}

// Check returns an error if the effect would reject a body as malformed.
func (e *Effect) Check(body []byte) error { return e.request.Check(body) }

// Run makes one attempt, with a body that [Effect.Check] accepts. It waits for the handler even after
// the time limit, so a late success counts. The error is a [*wire.Error], which is retryable unless the
// handler has chosen a code or panicked.
func (e *Effect) Run(ctx context.Context, id, key string, body []byte) (result []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, e.Timeout)
	defer cancel()
	err = store.CatchPanic(func() (err error) { result, err = e.run(ctx, id, key, body); return err })
	_, hasCode := errors.AsType[*code](err)
	_, isWire := errors.AsType[*wire.Error](err)
	_, isPanic := errors.AsType[*store.Panic](err)
	switch {
	case err == nil:
		return result, nil
	case isPanic:
		return nil, wire.Errorf(wire.Internal, "the effect %s panicked; the function's log has the stack trace", e.Name).Because(err)
	case hasCode, isWire:
		return nil, WireError(err)
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return nil, wire.Errorf(wire.Unavailable, "the time limit of %v has passed: %v", e.Timeout, err)
	}
	return nil, wire.Errorf(wire.Unavailable, "%v", err)
}

// JobAwaited is the job that carries out an [Awaited].
const JobAwaited = "with_reply"

// ReplyTo names the private ops that receive an outcome. Either may be "".
type ReplyTo struct {
	Result  string `json:"result,omitzero"`
	Failure string `json:"failure,omitzero"`
}

// Awaited is an effect or a send whose outcome returns to the record that asked for it. It travels in
// the body of a job, where a replica that does not know of results cannot lose its ReplyTo.
type Awaited struct {
	Function string         `json:"function,omitzero"` // the target of a send; "" for an effect
	Op       string         `json:"op"`                // or the effect
	Keys     []string       `json:"ids,omitempty"`     // of a send, as tokens; a dead letter would hide a field named keys
	Body     jsontext.Value `json:"body"`
	ReplyTo  ReplyTo        `json:"reply_to"`
}

// Name describes a for an operator.
func (a Awaited) Name() string {
	if a.Function == "" && a.Op == EffectFetch {
		return "the fetch from " + a.Destination()
	}
	if a.Function == "" {
		return "the effect " + a.Op
	}
	if op, isResult := strings.CutPrefix(a.Op, resultPrefix); isResult {
		return "the result for " + op
	}
	return "the send to " + a.Function + "." + OpName(a.Op)
}

// Destination returns the function of a send, the origin of a fetch, or the name of another effect.
func (a Awaited) Destination() string {
	var request struct {
		URL string `json:"url"`
	}
	if a.Op == EffectFetch && json.Unmarshal(a.Body, &request) == nil {
		if origin, err := custom.OriginOf(request.URL); err == nil {
			return origin
		}
	}
	return cmp.Or(a.Function, a.Op)
}

// FastSteps is the length from which a chain of results is taken to be endless, and rests before each step.
const FastSteps = 10_000

// Outcome returns the messages that deliver the result of a, or its final failure if that is not nil.
// in describes a's job. isHandled is false for a failure that no op receives.
func (f *Function) Outcome(a Awaited, in Input, result []byte, failure *wire.Error) (messages []Message, isHandled bool, err error) {
	op := a.ReplyTo.Result
	if failure != nil {
		op = a.ReplyTo.Failure
		// An error with a status below 500 is an answer. After any other, an attempt may have succeeded.
		result, err = json.Marshal(struct {
			Failure
			Unknown  bool                `json:"unknown,omitzero"`
			Request  jsontext.Value      `json:"request"`
			Response *wire.FetchResponse `json:"response,omitzero"`
		}{Failure{failure.Code, strings.ToValidUTF8(failure.Message, "\uFFFD")}, failure.Status() >= 500 || failure.Retryable(), a.Body, responseOf(failure, maxAwaitedBytes-len(a.Body))})
	}
	if op == "" || err != nil {
		return nil, failure == nil, err
	}

	// An outcome has the hops of the op that has asked for it, so a chain of results runs to its end. A chain
	// with sends between its results starts counting again after a rest, as with a timer.
	m := Message{
		ID: in.ID + "-r", Queue: f.Name, Op: resultPrefix + op, Keys: custom.JobKeys(wire.EscapeKey(in.Key)),
		Body: result, Hops: max(in.Hops-1, 0), Steps: in.Steps + 1, Created: in.Time, Trace: in.Trace,
	}
	if m.Steps > FastSteps || m.Hops >= wire.HopsMax/2 {
		m.Hops, m.Due = 0, in.Time.Add(minRestingDelay)
	}
	return []Message{m}, true, nil
}

// IsResult reports whether m delivers an outcome.
func (m Message) IsResult() bool { return strings.HasPrefix(m.Op, resultPrefix) }

// OpName returns the op's own name for the name in a message.
func OpName(name string) string {
	return strings.TrimPrefix(strings.TrimPrefix(name, privatePrefix), resultPrefix)
}

// Target returns the op that one of f's own messages requests, or nil, and the check of its body.
func (f *Function) Target(m Message) (op *Op, check func(*Op, []byte) error) {
	if m.IsResult() {
		return f.Ops[OpName(m.Op)], (*Op).CheckResult
	}
	return f.Ops[OpName(m.Op)], (*Op).Check
}
