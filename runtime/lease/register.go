package lease

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"

	"muster/runtime/ask"
	"muster/wire"
)

// Register returns a [Renewer] that registers the calling program with resolve, as the backend
// called name. Until a registration has succeeded, the Renewer takes the name over from any current
// holder. After that it registers again only if the name is free. The caller must validate the
// backend and service names.
func Register(nc *nats.Conn, name string, o Options) *Renewer {
	token := rand.Text() // proves ownership of the lease
	// All takeover attempts share one request id, so that resolve applies the takeover only once.
	// Otherwise a retry could evict a backend that has registered since the first attempt.
	takeOverHeader := map[string]string{wire.HeaderRequestID: rand.Text()}
	// false: no lease of an earlier process to continue
	return startRenewer(o, false, func(ctx context.Context, r request) error {
		var header map[string]string
		body := wire.Register{Address: r.Address, TTL: wire.LeaseTTL(o.ttl().String()), Lease: token, Claim: wire.ClaimIfFree}
		role := "backend:" + r.Service
		switch r.verb {
		case renew:
			return send(ctx, nc, role, wire.Subject(wire.Resolve, "heartbeat", r.Service, name), nil, wire.Heartbeat{Lease: token})
		case end:
			return send(ctx, nc, role, wire.Subject(wire.Resolve, "deregister", r.Service, name), nil, wire.Heartbeat{Lease: token})
		case takeOver:
			header, body.Claim = takeOverHeader, wire.ClaimTakeOver
		case claim: // register only if the name is free; body.Claim is already ClaimIfFree
		}
		return send(ctx, nc, role, wire.Subject(wire.Resolve, "register", r.Service, name), header, body)
	})
}

// Announce is like [Register] for an agent. The lease is identified by the hive and agent names instead
// of a token. The Renewer therefore continues or ends a lease that was left by an earlier run of the hive.
func Announce(nc *nats.Conn, hive, agent string, o Options) *Renewer {
	// true: an earlier process may have left a lease
	return startRenewer(o, true, func(ctx context.Context, r request) error {
		if err := wire.CheckName("service.name", r.Service); err != nil {
			return err
		}
		body := wire.Announce{Address: r.Address, TTL: wire.LeaseTTL(o.ttl().String())}
		if r.verb == end {
			body = wire.Announce{End: true}
		}
		return send(ctx, nc, "hive:"+hive, wire.AnnounceSubject(hive, r.Service, agent), nil, body)
	})
}

// send sends one request. If the request times out because NATS denied a permission, send returns
// errDenied with advice. role is the `muster perms` role that grants the permission.
func send(ctx context.Context, nc *nats.Conn, role, subject string, header map[string]string, body any) error {
	if !nc.IsConnected() { // the client might buffer the request and send it when it is obsolete
		return errUnsent
	}
	before := nc.LastError()
	err := ask.Send(ctx, nc, subject, header, body, nil)
	last := nc.LastError()
	// ErrSilent means that no reply arrived. Blame a permission violation only if the connection
	// reported it during this request.
	if !errors.Is(err, wire.ErrSilent) || errors.Is(last, before) || !errors.Is(last, nats.ErrPermissionViolation) {
		return err
	}
	// The server reports a permission violation only as text, and for the connection as a whole.
	switch violation := last.Error(); {
	case strings.Contains(violation, `"`+wire.Subject(wire.Resolve, "")):
		return fmt.Errorf("%w to publish to %s: run muster perms --role %s and reload the servers", errDenied, subject, role)
	case strings.Contains(violation, `Subscription to "`+wire.InboxDefault):
		return fmt.Errorf("%w to subscribe to replies: connect with the inbox prefix from the user's NATS context", errDenied)
	}
	return err
}
