package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// ResolveCalls are the calls of function resolve, which knows the backends of services.
type ResolveCalls struct{ f function }

// Resolve asks function resolve over a connection.
func Resolve(nc *nats.Conn) ResolveCalls { return ResolveCalls{function{nc, wire.Resolve}} }

// Lookup tells which backends serve a service now.
func (c ResolveCalls) Lookup(ctx context.Context, service string, body wire.Lookup) (*wire.Answer, error) {
	return call[wire.Answer](ctx, c.f, "lookup", body, service)
}

// Define says where the backends of a service come from.
func (c ResolveCalls) Define(ctx context.Context, service string, body wire.Source) (*wire.ServiceDefined, error) {
	return call[wire.ServiceDefined](ctx, c.f, "define", body, service)
}

// Remove removes a service.
func (c ResolveCalls) Remove(ctx context.Context, service string) (*wire.ServiceRemoved, error) {
	return call[wire.ServiceRemoved](ctx, c.f, "remove", nil, service)
}

// Register registers a backend, for as long as its lease is renewed.
func (c ResolveCalls) Register(ctx context.Context, service, backend string, body wire.Register) (*wire.Lease, error) {
	return call[wire.Lease](ctx, c.f, "register", body, service, backend)
}

// Heartbeat renews a lease.
func (c ResolveCalls) Heartbeat(ctx context.Context, service, backend string, body wire.Heartbeat) (*wire.Lease, error) {
	return call[wire.Lease](ctx, c.f, "heartbeat", body, service, backend)
}

// Deregister ends a lease.
func (c ResolveCalls) Deregister(ctx context.Context, service, backend string, body wire.Heartbeat) (*wire.Deregistered, error) {
	return call[wire.Deregistered](ctx, c.f, "deregister", body, service, backend)
}

// Announce begins, renews or ends the lease of an agent of a hive.
func (c ResolveCalls) Announce(ctx context.Context, hive, service, agent string, body wire.Announce) (*wire.Announced, error) {
	return call[wire.Announced](ctx, c.f, "announce", body, hive, service, agent)
}

// Services lists the services, in pages.
func (c ResolveCalls) Services(ctx context.Context, body wire.Page) (*wire.Services, error) {
	return call[wire.Services](ctx, c.f, "services", body)
}
