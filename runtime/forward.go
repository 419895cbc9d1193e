package runtime

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/ask"
	"muster/runtime/server"
	"muster/runtime/store"
	"muster/wire"
)

// Forward is like [Bus.AskAt] for an encoded body with headers. It passes on ctx's deadline.
func (b *Bus) Forward(ctx context.Context, subject, replySubject string, header map[string][]string, body []byte, reply any) error {
	sub, err := b.link.NC.SubscribeSync(replySubject)
	if err != nil {
		return server.NotConnected().Because(err)
	}
	defer sub.Unsubscribe() //nolint:errcheck // fails only if the connection is closed
	if deadline, ok := ctx.Deadline(); ok && header != nil {
		header[wire.HeaderTimeout] = []string{max(time.Until(deadline), time.Millisecond).String()}
	}
	if !store.Awaited(ctx) {
		return fmt.Errorf("request to %s: %w", subject, ErrSilent)
	}
	if err := b.link.NC.PublishMsg(&nats.Msg{Subject: subject, Reply: replySubject, Header: header, Data: body}); err != nil {
		return server.NotConnected().Because(err)
	}
	msg, err := sub.NextMsgWithContext(ctx)
	if err != nil {
		return fmt.Errorf("request to %s: %w", subject, ErrSilent)
	}
	return ask.Decode(msg, reply)
}
