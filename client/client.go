// Package client calls Muster, a fleet control plane, over a NATS connection: one from [Connect], or
// your own. Requests and replies are the types of package [muster/wire]. The repository's
// docs/concepts.md defines the terms.
//
// Each built-in function has a client with one method per op:
//
//   - [Declare] sets the desired state of agents on hives.
//   - [Rollout] applies one change to many hives, a few at a time.
//   - [App] keeps an agent on every hive that a selector matches.
//   - [File] and [Secret] store what agents' configs refer to.
//   - [Resolve] provides service discovery.
//   - [Join] adds racks to the fleet.
//   - [Registry] inspects the custom functions, which [Call] and [Read] call, and manages dead letters.
//
// For example, this call declares that the agent "web" should run on the hive "h1":
//
//	d, err := client.Declare(nc).Set(ctx, "h1", "web", wire.Set{State: wire.Up})
//
// The clients are cheap to create and safe for concurrent use, and they never close the connection.
// For service discovery there are also two long-running helpers: [Watch] keeps a current list of a
// service's backends, and [Register] keeps your program registered as a backend.
//
// # Timeouts, errors and retries
//
// A method waits for the reply until ctx ends. Always give ctx a deadline, or a lost request blocks
// forever. Muster works on a request until that deadline, but for at most 60 s, or for 4 s if ctx has
// no deadline.
//
// While there is no reply, a read or a change with [WithRequestID] is sent again, at most every
// 250 ms. Such calls therefore succeed while one Muster replica is frozen. A change without an id is
// sent only once. No call is retried after an error reply.
//
// If Muster replies with an error, the method returns a [*wire.Error]. Branch on its Code, and see
// [wire.Code.Retryable]. If there is no reply, the error wraps [ErrSilent], and the request may or
// may not have been executed. Use [WithRequestID] to retry such a request safely.
//
// Names, such as those of hives and agents, must match [wire.NamePattern]. List methods return one
// page; to get the next page, copy the reply's Next field to the After field of the request.
package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/internal/resend"
	"muster/runtime/ask"
	"muster/wire"
)

// ErrSilent means that a request got no reply: Muster is not running, or the context ended first.
// The request may or may not have been executed. Test for it with errors.Is.
var ErrSilent = wire.ErrSilent

// requestIDKey is the context key for [WithRequestID].
type requestIDKey struct{}

// WithRequestID returns a context whose calls carry id as their idempotency key. The id must be 1
// to 64 letters, digits, "-" or "_".
//
// If a call changes something and succeeds, then for 10 minutes a call of the same method with the
// same id and the same name arguments (such as hive and agent) returns the first reply and is not
// applied again. Use a new id for each change, and the same id for its retries. Reusing an id with
// a different body fails with [wire.RequestIDReused].
func WithRequestID(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, requestIDKey{}, id)
}

// function addresses one of Muster's functions over a NATS connection.
type function struct {
	nc   *nats.Conn
	name string // as in the subject muster.<name>.<op>
}

// read is like call for an op that changes nothing, and is therefore always safe to resend.
func read[Reply any](ctx context.Context, f function, op string, body any, ids ...string) (*Reply, error) {
	return call[Reply](resend.Allow(ctx, f.name+"."+op), f, op, body, ids...)
}

// call sends body to an op of f and decodes the reply. ids are the names that the op acts on, such
// as a hive and an agent; they follow op in the subject.
func call[Reply any](ctx context.Context, f function, op string, body any, ids ...string) (*Reply, error) {
	for _, id := range ids {
		if err := wire.CheckName("name", id); err != nil { // A dot or wildcard would change the subject.
			return nil, err
		}
	}
	return send[Reply](ctx, f, op, wire.Subject(f.name, op, ids...), body)
}

// send sends body to subject, which addresses an op of f, and decodes the reply.
func send[Reply any](ctx context.Context, f function, op, subject string, body any) (*Reply, error) {
	var header map[string]string
	if id, ok := ctx.Value(requestIDKey{}).(string); ok {
		header = map[string]string{wire.HeaderRequestID: id}
		ctx = resend.Allow(ctx, f.name+"."+op)
	}
	reply := new(Reply)
	if err := ask.Send(ctx, f.nc, subject, header, body, reply); err != nil {
		return nil, err
	}
	return reply, nil
}
