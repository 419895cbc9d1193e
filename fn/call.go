package fn

import (
	"time"

	"muster/fn/internal/core"
	"muster/wire"
)

// Call describes one run of a handler or a reaction, and collects its actions. They take effect only
// if the handler succeeds. A mistake in an action, such as an undeclared op, or a body that one of the
// function's own ops would reject, fails the whole request. Keys and the names of timers must match
// [wire.NamePattern].
type Call struct {
	Key    string    // the key of the record
	Exists bool      // the record was stored before this request; in a reaction, after the change
	Time   time.Time // when the request arrived, in UTC; use it instead of time.Now
	ID     string    // unique to this request, and the same if the handler runs again; use it instead of random ids

	call *core.Call
}

func newCall(c *core.Call) *Call { return &Call{c.Key, c.Exists, c.Time, c.ID, c} }

// Send requests an op, such as "bank.credit", on the record with the given key. Some built-in ops
// take two keys. The op is applied once, possibly after later sends. Its reply is discarded, and an
// error is dead-lettered. Declare the ops of other functions with [Function.Sends].
func (c *Call) Send(op string, body any, key ...string) { c.call.Send(op, body, key) }

// SetTimer requests an op of this function, such as "release", on this record after a delay. It
// replaces the record's timer of the same name. A timer fires once, and late rather than never.
func (c *Call) SetTimer(name string, delay time.Duration, op string, body any) {
	c.call.SetTimer(name, delay, op, body)
}

// CancelTimer removes the record's timer of that name, if it has one. The timer then never fires,
// even if it is already due.
func (c *Call) CancelTimer(name string) { c.call.CancelTimer(name) }

// Effect queues the [Effect] with the given name.
func (c *Call) Effect(name string, body any) { c.call.Effect(name, body) }

// Delete deletes the record. It does not cancel the record's timers.
func (c *Call) Delete() { c.call.Delete() }

// Code defines an error that handlers can return. Assign it to a package-level variable, so that the
// function's schema and metrics list it. code is a word in CamelCase, and status is like an HTTP
// status: 400 to 499, or 503 if a retry may succeed.
//
// The caller gets the error's text. Wrap it to add details: fmt.Errorf("%w: %d left", errFull, n).
func Code(code string, status int, message string) error { return core.NewCode(code, status, message) }

// Invalid returns an error with the code InvalidRequest, for a field whose value the handler rejects.
func Invalid(field, message string) error { return wire.Invalid(field, "field %s %s", field, message) }
