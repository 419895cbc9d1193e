package client

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/nats-io/nats.go"

	"muster/runtime/lease"
	"muster/wire"
)

// Register keeps the calling program registered with Muster's service discovery, as the backend
// named backend of the given service. address has the form "10.0.0.5:8080". Register blocks and
// renews the registration until ctx ends, and then deregisters the backend and returns. It does not
// wait for clients to drain: DNS clients may use the address for 6 s after Register returns, so
// keep serving for that long.
//
// Until its first successful registration, Register replaces any other process's registration of
// the same backend name. If another process takes the name over after that, Register waits until
// the name is free and then registers again.
//
// While NATS or Muster is unavailable, Register keeps retrying and logs to [slog.Default]. It
// returns before ctx ends only if nc is closed, if service or backend is not a valid name, or if a
// request is rejected as invalid or not permitted before any registration has succeeded.
func Register(ctx context.Context, nc *nats.Conn, service, backend, address string) error {
	closed := nc.StatusChanged(nats.CLOSED)
	defer nc.RemoveStatusListener(closed)
	if nc.IsClosed() {
		return nats.ErrConnectionClosed
	}
	if err := cmp.Or(wire.CheckName("service", service), wire.CheckName("backend", backend)); err != nil {
		return err
	}
	renewer := lease.Register(nc, backend, lease.Options{Log: slog.Default().With("backend", backend)})
	serving := ctx.Err() == nil // if ctx has already ended, nothing is registered
	renewer.Set(lease.Backend{Service: service, Address: address}, serving)
	select {
	case <-ctx.Done():
		return renewer.Deregister() // deregisters the backend and stops renewing
	case err := <-renewer.Rejected():
		_ = renewer.Deregister() // The rejection is the more useful error.
		return err
	case <-closed:
		renewer.Leave() // stops renewing without deregistering; the registration will expire
		return nats.ErrConnectionClosed
	}
}
