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
func (p *Poller) Call(ctx context.Context, function, op string, body, reply any, ids ...string) error {
	return p.opCaller(function)(ctx, op, body, reply, ids...)
}

// Outage pings the NATS server and returns nil if it responds. Otherwise it returns the reason, and
// the time of the disconnect if there was one. Outage is safe for concurrent use, also during a poll.
func (p *Poller) Outage(ctx context.Context) *Staleness {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	outage := &Staleness{Since: time.Now(), Why: "NATS is unreachable"}
	if p.nc.IsConnected() {
		if p.nc.FlushWithContext(ctx) == nil {
			return nil
		}
	} else if disconnectedAt := p.disconnectedAt.Load(); disconnectedAt != nil {
		outage.Since = *disconnectedAt
	}
	if errors.Is(p.nc.LastError(), nats.ErrAuthorization) {
		outage.Why = "NATS rejected this user's credentials"
	}
	return outage
}
