package client

import (
	"fmt"

	"github.com/nats-io/nats.go"

	"muster/internal/dial"
)

// Connect connects to NATS with a context, such as one that `muster login` or `muster perms` has
// written. If the context was copied, its key and CA are found beside it.
//
// context is the path of a context's file, or a name from `nats context ls`. If it is "", Connect
// uses $NATS_CONTEXT, then the selected context, then localhost without a user. The connection
// reconnects without limit, unless options say otherwise. The caller must close it.
func Connect(context string, options ...nats.Option) (nc *nats.Conn, err error) {
	nc, err = dial.Context(context, append([]nats.Option{nats.MaxReconnects(-1)}, options...)...)
	if err != nil {
		return nil, fmt.Errorf("connect to NATS: %w", err)
	}
	return nc, nil
}
