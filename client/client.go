// Package client is for programs of others: it asks Muster's functions over a NATS connection of theirs, and keeps the backends of a
// service at hand. Start with [Declare], [Join], [Resolve] and [Rollout], which have a call for each op, with [Watch], and with [Register].
//
// A call sends one request and waits until ctx ends. It fails with the [*wire.Error] that was answered, whose Code says what to do, or with
// [ErrSilent]: then it is not known whether it was carried out. A change under [WithRequestID] is done once, however often it is asked
// for with that id within ten minutes.
package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/runtime/ask"
	"muster/wire"
)

// ErrSilent says that nobody answered in time. Whether the request was carried out is not known.
var ErrSilent = wire.ErrSilent

type requestID struct{}

// WithRequestID has the calls under a context that change something carry an id, of 1 to 64 letters, digits, - and _.
func WithRequestID(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, requestID{}, id)
}

// function is one that is asked over a connection.
type function struct {
	nc   *nats.Conn
	name string
}

// call asks for an op.
func call[Reply any](ctx context.Context, f function, op string, body any, ids ...string) (*Reply, error) {
	for _, id := range ids {
		if err := wire.CheckName("name", id); err != nil { // else it would be another subject
			return nil, err
		}
	}
	var header map[string]string
	if id, ok := ctx.Value(requestID{}).(string); ok {
		header = map[string]string{wire.HeaderRequestID: id}
	}
	reply := new(Reply)
	if err := ask.Send(ctx, f.nc, wire.Subject(f.name, op, ids...), header, body, reply); err != nil {
		return nil, err
	}
	return reply, nil
}
