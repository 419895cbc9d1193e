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

// Register keeps the lease of a program under a backend's name, at one address. The caller has checked the names.
func Register(nc *nats.Conn, name string, o Options) *Keeper {
	token := rand.Text()
	once := map[string]string{wire.HeaderRequestID: rand.Text()} // a repeat must not take the name from who came since
	return keep(o, false, func(ctx context.Context, r request) error {
		var header map[string]string
		body := wire.Register{Address: r.Address, TTL: wire.LeaseTTL(o.ttl().String()), Lease: token, Claim: wire.ClaimIfFree}
		role := "backend:" + r.Service
		switch r.verb {
		case renew:
			return send(ctx, nc, role, wire.Subject(wire.Resolve, "heartbeat", r.Service, name), nil, wire.Heartbeat{Lease: token})
		case end:
			return send(ctx, nc, role, wire.Subject(wire.Resolve, "deregister", r.Service, name), nil, wire.Heartbeat{Lease: token})
		case takeOver:
			header, body.Claim = once, wire.ClaimTakeOver
		case claim:
		}
		return send(ctx, nc, role, wire.Subject(wire.Resolve, "register", r.Service, name), header, body)
	})
}

// Announce keeps the lease of an agent of a hive. It goes on with the one that an earlier process of the hive has left, or ends it.
func Announce(nc *nats.Conn, hive, agent string, o Options) *Keeper {
	return keep(o, true, func(ctx context.Context, r request) error {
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

// send asks as a user who should have a role.
func send(ctx context.Context, nc *nats.Conn, role, subject string, header map[string]string, body any) error {
	if !nc.IsConnected() { // the connection might keep it, and send it when it is no longer meant
		return errUnsent
	}
	before := nc.LastError()
	err := ask.Send(ctx, nc, subject, header, body, nil)
	last := nc.LastError()
	if !errors.Is(err, wire.ErrSilent) || errors.Is(last, before) || !errors.Is(last, nats.ErrPermissionViolation) {
		return err
	}
	// A server says what it refuses only in words, and to the connection as a whole.
	switch refused := last.Error(); {
	case strings.Contains(refused, `"`+wire.Subject(wire.Resolve, "")):
		return fmt.Errorf("%w to ask %s: run muster perms --role %s, and have the servers reload", errDenied, subject, role)
	case strings.Contains(refused, `Subscription to "`+wire.InboxDefault):
		return fmt.Errorf("%w to hear answers: connect with the inbox prefix of its NATS context", errDenied)
	}
	return err
}
