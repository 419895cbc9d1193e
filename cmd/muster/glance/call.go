package glance

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"
)

// Call sends a request to an op of a function over the poller's connection, with the same timeouts
// and retries as a poll. ids are the names that follow the op in the subject, and the caller must
// have validated them. Call is safe for concurrent use, also during a poll.
func (e *Poller) Call(ctx context.Context, function, op string, body, reply any, ids ...string) error {
	return e.opCaller(function)(ctx, op, body, reply, ids...)
}

// Outage pings the NATS server and returns nil if it responds. Otherwise it returns the reason, and
// the time of the disconnect if there was one. Outage is safe for concurrent use, also during a poll.
func (e *Poller) Outage(ctx context.Context) *Staleness {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	outage := &Staleness{Since: time.Now(), Why: "NATS is unreachable"}
	if e.nc.IsConnected() {
		if e.nc.FlushWithContext(ctx) == nil {
			return nil
		}
	} else if disconnectedAt := e.disconnectedAt.Load(); disconnectedAt != nil {
		outage.Since = *disconnectedAt
	}
	if errors.Is(e.nc.LastError(), nats.ErrAuthorization) {
		outage.Why = "NATS rejected this user's credentials"
	}
	return outage
}
