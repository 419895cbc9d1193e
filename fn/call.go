package fn

import (
	"encoding/json"
	"time"

	"muster/internal/fn/core"
	"muster/wire"
)

// Call describes one run of a handler or a reaction, and collects its actions. They take effect only
// if the handler succeeds. A mistake in an action, such as an undeclared op, or a body that one of the
// function's own ops would reject, fails the whole request.
type Call struct {
	Key    string    // the key of the record: any text of up to 256 bytes
	Exists bool      // the record was stored before this request; in a reaction, after the change
	Time   time.Time // in UTC, and never before that of the record's last change; use it instead of time.Now
	ID     string    // unique to this request, and the same if the handler runs again; use it instead of random ids

	// Caller is the user that sent the request, such as "operator.ann", if NATS vouches for it. It is ""
	// on a server without users, and for triggers, sends, timers and results.
	Caller string

	call    *core.Call
	replyTo *core.ReplyTo
}

func newCall(c *core.Call) *Call {
	return &Call{Key: c.Key, Exists: c.Exists, Time: c.Time, ID: c.ID, Caller: c.Caller, call: c}
}

// Send requests an op, such as "bank.credit", on the record with the given key. Some built-in ops
// take two keys. The op is applied once. Sends to one record arrive in order, unless one needs a retry.
// Without [Call.ReplyTo], the reply is discarded, and an error is dead-lettered. Declare the ops of other
// functions with [Function.Sends].
func (c *Call) Send(op string, body any, key ...string) { c.call.Send(op, body, key, c.replyTo, false) }

// SendOrdered is like [Call.Send], but keeps the order through any fault. The send waits until this record's
// earlier ordered sends to the same record have been applied, or have failed for good.
func (c *Call) SendOrdered(op string, body any, key ...string) {
	c.call.Send(op, body, key, c.replyTo, true)
}

// Effect queues the [Effect] with the given name.
func (c *Call) Effect(name string, body any) { c.call.Effect(name, body, c.replyTo) }

// Fetch queues an HTTP request to one of the [Function.Origins]. Muster makes it like an [Effect], with the
// header Idempotency-Key, and follows no redirect. A status from 200 to 299 is a success, and
// [Call.ReplyTo] gets the [wire.FetchResponse]. Muster retries 408, 429 and those from 500. Any other
// status is a final failure.
func (c *Call) Fetch(request wire.Fetch) { c.call.Fetch(request, c.replyTo) }

// ReplyTo returns a Call whose effects, fetches and sends report back to this record:
//
//	c.ReplyTo("paid", "declined").Effect("charge", in)
//
// Exactly one of two [Private] ops is then requested, once, even if the effect ran twice. result gets
// the effect's result or the send's reply, and ignores the fields that it lacks. failure gets a [Failure]
// once no retry is left. If either name is "", that result is discarded, or that failure dead-lettered.
func (c *Call) ReplyTo(result, failure string) *Call {
	replying := *c
	replying.replyTo = &core.ReplyTo{Result: result, Failure: failure}
	return &replying
}

// Failure is the request of the op that receives the final failure of an effect or a send.
type Failure struct {
	Code    wire.Code `json:"code"`
	Message string    `json:"message"`
	// Unknown means that an attempt may have succeeded, because the retries ended without an answer. It
	// is false for an error with a status below 500.
	Unknown bool            `json:"unknown,omitzero"`
	Request json.RawMessage `json:"request,omitzero"` // the body of the effect or the send
	// Response is set for a fetch that has failed with the code FetchRefused.
	Response *wire.FetchResponse `json:"response,omitzero"`
}

// SetTimer requests an op of this function, such as "release", on this record after a delay. It
// replaces the record's timer of the same name, which must match [wire.NamePattern]. A timer fires once,
// and late rather than never.
func (c *Call) SetTimer(name string, delay time.Duration, op string, body any) {
	c.call.SetTimer(name, delay, op, body)
}

// CancelTimer removes the record's timer of that name, if it has one. The timer then never fires,
// even if it is already due.
func (c *Call) CancelTimer(name string) { c.call.CancelTimer(name) }

// Delete deletes the record. It does not cancel the record's timers, or erase its events.
func (c *Call) Delete() { c.call.Delete() }

// Code defines an error that handlers can return. Assign it to a package-level variable, so that the
// function's schema and metrics list it. code is a word in CamelCase, and status is like an HTTP
// status: 400 to 499, or 503 if a retry may succeed.
//
// The caller gets the error's text. Wrap it to add details: fmt.Errorf("%w: %d left", errFull, n).
func Code(code string, status int, message string) error { return core.NewCode(code, status, message) }

// Invalid returns an error with the code InvalidRequest, for a field whose value the handler rejects.
func Invalid(field, message string) error { return wire.Invalid(field, "field %s %s", field, message) }
