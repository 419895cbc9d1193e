package runtime

import (
	"context"
	"errors"
	"fmt"

	"muster/runtime/ask"
	"muster/runtime/server"
	"muster/runtime/store"
	"muster/wire"
)

// Ask sends a request to a Muster function, or to any service that uses the same reply format, and
// decodes the response into reply, which may be nil. The time left until ctx's deadline is sent in a
// header, so that the service can reply with a timeout error while the caller is still waiting. If
// body has a method Headers() map[string]string, those headers are sent too.
//
// Ask returns a [*wire.Error] if the service replied with an error or NATS is disconnected, and
// [ErrSilent] if no reply arrived. Unknown fields in the reply are ignored. A malformed reply is an
// error even if reply is nil.
func (b *Bus) Ask(ctx context.Context, subject string, body, reply any) error {
	if !b.link.NC.IsConnected() {
		return server.NotConnected()
	}
	// Do not send a request that is no longer needed. ctx.Err() is not enough: after this process
	// was suspended, ctx may not be cancelled yet although its deadline has passed or another
	// process has taken over the work. Awaited checks for both.
	if !store.Awaited(ctx) {
		return fmt.Errorf("request to %s: %w", subject, ErrSilent)
	}
	var header map[string]string
	if h, ok := body.(interface{ Headers() map[string]string }); ok {
		header = h.Headers()
	}
	err := store.CatchPanic(func() error { return ask.Send(ctx, b.link.NC, subject, header, body, reply) })
	if _, panicked := errors.AsType[*store.Panic](err); panicked {
		return wire.Errorf(wire.Internal, "cannot decode the reply").Because(err)
	}
	return err
}
