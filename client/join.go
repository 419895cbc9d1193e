package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// JoinCalls are the calls of function join, which brings racks into the cluster.
type JoinCalls struct{ f function }

// Join asks function join over a connection.
func Join(nc *nats.Conn) JoinCalls { return JoinCalls{function{nc, wire.Join}} }

// Start starts the join of a rack, or corrects it.
func (c JoinCalls) Start(ctx context.Context, rack string, body wire.JoinRequest) (*wire.JoinStarted, error) {
	return call[wire.JoinStarted](ctx, c.f, "start", body, rack)
}

// Status tells how far a rack has come.
func (c JoinCalls) Status(ctx context.Context, rack string) (*wire.RackStatus, error) {
	return call[wire.RackStatus](ctx, c.f, "status", nil, rack)
}

// Complete completes a join, and tells the generation of its network config.
func (c JoinCalls) Complete(ctx context.Context, rack string) (*wire.JoinCompleted, error) {
	return call[wire.JoinCompleted](ctx, c.f, "complete", nil, rack)
}

// Initialize begins a cluster with a rack.
func (c JoinCalls) Initialize(ctx context.Context, rack string, body wire.JoinRequest) (*wire.RackInitializing, error) {
	return call[wire.RackInitializing](ctx, c.f, "initialize", body, rack)
}

// Operation tells which operation a rack is in.
func (c JoinCalls) Operation(ctx context.Context, rack string) (*wire.RackOperation, error) {
	return call[wire.RackOperation](ctx, c.f, "operation", nil, rack)
}

// Network tells the network config in force.
func (c JoinCalls) Network(ctx context.Context, rack string) (*wire.RackNetwork, error) {
	return call[wire.RackNetwork](ctx, c.f, "network", nil, rack)
}

// Members says which sleds a rack has that has joined.
func (c JoinCalls) Members(ctx context.Context, rack string, body wire.RackMembers) (*wire.JoinStarted, error) {
	return call[wire.JoinStarted](ctx, c.f, "members", body, rack)
}

// Configure puts another network config on trial.
func (c JoinCalls) Configure(ctx context.Context, rack string, body wire.RackConfigure) (*wire.JoinStarted, error) {
	return call[wire.JoinStarted](ctx, c.f, "configure", body, rack)
}

// Confirm keeps the network config that is on trial.
func (c JoinCalls) Confirm(ctx context.Context, rack string, body wire.RackConfirm) (*wire.JoinStarted, error) {
	return call[wire.JoinStarted](ctx, c.f, "confirm", body, rack)
}

// Reset has a rack and its sleds forget each other.
func (c JoinCalls) Reset(ctx context.Context, rack string, body wire.RackReset) (*wire.RackWasReset, error) {
	return call[wire.RackWasReset](ctx, c.f, "reset", body, rack)
}

// Racks lists the racks, in pages.
func (c JoinCalls) Racks(ctx context.Context, body wire.Page) (*wire.Racks, error) {
	return call[wire.Racks](ctx, c.f, "racks", body)
}

// Sleds lists the sleds that answer, in pages.
func (c JoinCalls) Sleds(ctx context.Context, body wire.Page) (*wire.Sleds, error) {
	return call[wire.Sleds](ctx, c.f, "sleds", body)
}
