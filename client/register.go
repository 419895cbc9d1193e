package client

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/nats-io/nats.go"

	"muster/runtime/lease"
	"muster/wire"
)

// Register keeps this program registered as a backend of a service, at an address as "10.0.0.5:8080", until ctx ends. Then it takes the
// backend out and returns. It does not drain: DNS clients may use the address for another 6 s, so keep serving that long.
//
// It takes the name over at the start. When another takes it later, it registers again once nobody holds it. It tries on while NATS or
// Muster is away, and says so in the default log of [slog]. It returns early with an error only when the first registration is refused, or
// the connection is closed.
func Register(ctx context.Context, nc *nats.Conn, service, backend, address string) error {
	closed := nc.StatusChanged(nats.CLOSED)
	defer nc.RemoveStatusListener(closed)
	if nc.IsClosed() {
		return nats.ErrConnectionClosed
	}
	if err := cmp.Or(wire.CheckName("service", service), wire.CheckName("backend", backend)); err != nil {
		return err
	}
	k := lease.Register(nc, backend, lease.Options{Log: slog.Default().With("backend", backend)})
	k.Set(lease.Backend{Service: service, Address: address}, ctx.Err() == nil)
	select {
	case <-ctx.Done():
		return k.End()
	case err := <-k.Rejected():
		_ = k.End() // the refusal says more
		return err
	case <-closed:
		k.Leave()
		return nats.ErrConnectionClosed
	}
}
