package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// ResolveCalls is the client of the resolve function, which provides service discovery. A service's
// backends come from DNS or a fixed list, or they register themselves under a lease. Create a
// ResolveCalls with [Resolve].
//
// Long-running programs should prefer [Watch] to repeated lookups, and the function [Register] to
// renewing a lease themselves.
type ResolveCalls struct{ f function }

// Resolve returns a client of the resolve function that uses nc.
func Resolve(nc *nats.Conn) ResolveCalls { return ResolveCalls{function{nc, wire.Resolve}} }

// Lookup returns the backends of a service. If the reply's Status is [wire.StatusStale], they are
// the last known backends and may be out of date.
func (c ResolveCalls) Lookup(ctx context.Context, service string, body wire.Lookup) (*wire.Answer, error) {
	return read[wire.Answer](ctx, c.f, "lookup", body, service)
}

// Define creates a service or changes where its backends come from.
func (c ResolveCalls) Define(ctx context.Context, service string, body wire.Source) (*wire.ServiceDefined, error) {
	return call[wire.ServiceDefined](ctx, c.f, "define", body, service)
}

// Remove deletes a service and the leases of its backends.
func (c ResolveCalls) Remove(ctx context.Context, service string) (*wire.ServiceRemoved, error) {
	return call[wire.ServiceRemoved](ctx, c.f, "remove", nil, service)
}

// Register adds a backend to a service and returns its lease. The backend disappears unless
// [ResolveCalls.Heartbeat] renews the lease within its TTL. If the service does not exist, Register
// creates it.
func (c ResolveCalls) Register(ctx context.Context, service, backend string, body wire.Register) (*wire.Lease, error) {
	return call[wire.Lease](ctx, c.f, "register", body, service, backend)
}

// Heartbeat renews a backend's lease for another TTL. It fails with [wire.LeaseExpired] if the
// lease has ended.
func (c ResolveCalls) Heartbeat(ctx context.Context, service, backend string, body wire.Heartbeat) (*wire.Lease, error) {
	return call[wire.Lease](ctx, c.f, "heartbeat", body, service, backend)
}

// Deregister ends a backend's lease, which removes the backend from the service. As for Heartbeat,
// body holds the token that identifies the lease.
func (c ResolveCalls) Deregister(ctx context.Context, service, backend string, body wire.Heartbeat) (*wire.Deregistered, error) {
	return call[wire.Deregistered](ctx, c.f, "deregister", body, service, backend)
}

// Announce creates, renews or ends the lease of the backend "<hive>-<agent>". A hive calls it on
// behalf of one of its agents.
func (c ResolveCalls) Announce(ctx context.Context, hive, service, agent string, body wire.Announce) (*wire.Announced, error) {
	return call[wire.Announced](ctx, c.f, "announce", body, hive, service, agent)
}

// Services returns one page of the services.
func (c ResolveCalls) Services(ctx context.Context, body wire.Page) (*wire.Services, error) {
	return read[wire.Services](ctx, c.f, "services", body)
}
