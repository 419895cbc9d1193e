package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// JoinCalls is the client of the join function, which adds racks to the fleet and changes their
// members and network configs.
//
// To join a rack, call [JoinCalls.Start], poll [JoinCalls.Status] until the state is
// "awaiting_completion", and then call [JoinCalls.Complete]. Create a JoinCalls with [Join].
type JoinCalls struct{ f function }

// Join returns a client of the join function that uses nc.
func Join(nc *nats.Conn) JoinCalls { return JoinCalls{function{nc, wire.Join}} }

// Start begins a rack's join. It returns once the request is stored, without waiting for the sleds.
// Another call of Start corrects the join: it replaces the list of sleds until they have committed,
// and the network config until Complete is called.
func (c JoinCalls) Start(ctx context.Context, rack string, body wire.JoinRequest) (*wire.JoinStarted, error) {
	return call[wire.JoinStarted](ctx, c.f, "start", body, rack)
}

// Status returns the detailed progress of a rack's join, or of a later change to the rack.
func (c JoinCalls) Status(ctx context.Context, rack string) (*wire.RackStatus, error) {
	return read[wire.RackStatus](ctx, c.f, "status", nil, rack)
}

// Complete makes the join's network config final, so that Start can no longer correct it, and waits
// for the join to finish. It returns the generation of the network config that
// every sled has stored. If Complete times out, call it again.
func (c JoinCalls) Complete(ctx context.Context, rack string) (*wire.JoinCompleted, error) {
	return call[wire.JoinCompleted](ctx, c.f, "complete", nil, rack)
}

// Initialize begins to set up the first rack of a new cluster. It runs the same stages as a join,
// but cannot be corrected and needs no call to Complete.
func (c JoinCalls) Initialize(ctx context.Context, rack string, body wire.JoinRequest) (*wire.RackInitializing, error) {
	return call[wire.RackInitializing](ctx, c.f, "initialize", body, rack)
}

// Operation returns a short status: whether the rack's join or initialization is in progress, has
// finished or has failed.
func (c JoinCalls) Operation(ctx context.Context, rack string) (*wire.RackOperation, error) {
	return read[wire.RackOperation](ctx, c.f, "operation", nil, rack)
}

// Network returns the rack's current network config, with its secrets redacted.
func (c JoinCalls) Network(ctx context.Context, rack string) (*wire.RackNetwork, error) {
	return read[wire.RackNetwork](ctx, c.f, "network", nil, rack)
}

// Members begins to add, remove or replace sleds of a rack that has joined. The body lists all
// sleds that the rack should have.
func (c JoinCalls) Members(ctx context.Context, rack string, body wire.RackMembers) (*wire.JoinStarted, error) {
	return call[wire.JoinStarted](ctx, c.f, "members", body, rack)
}

// Configure gives a rack that has joined a new network config, on trial: the sleds roll back to the
// previous config unless [JoinCalls.Confirm] is called within body.ConfirmWithin (default "5m"). A
// ConfirmWithin of "0s" makes the config permanent without a trial.
func (c JoinCalls) Configure(ctx context.Context, rack string, body wire.RackConfigure) (*wire.JoinStarted, error) {
	return call[wire.JoinStarted](ctx, c.f, "configure", body, rack)
}

// Confirm makes the network config from [JoinCalls.Configure] permanent. It fails with
// [wire.StaleGeneration] if body.Generation is neither on trial nor the permanent config, as after
// the trial has timed out.
func (c JoinCalls) Confirm(ctx context.Context, rack string, body wire.RackConfirm) (*wire.JoinStarted, error) {
	return call[wire.JoinStarted](ctx, c.f, "confirm", body, rack)
}

// Adopt updates or creates a rack's record from what its sleds store, as is necessary after a
// restore of an older backup.
func (c JoinCalls) Adopt(ctx context.Context, rack string, body wire.RackAdopt) (*wire.JoinStarted, error) {
	return call[wire.JoinStarted](ctx, c.f, "adopt", body, rack)
}

// Reset makes every sled of the rack erase its data for the rack, including its share of the secret.
// It then deletes the rack's record.
func (c JoinCalls) Reset(ctx context.Context, rack string, body wire.RackReset) (*wire.RackWasReset, error) {
	return call[wire.RackWasReset](ctx, c.f, "reset", body, rack)
}

// Racks returns one page of the list of racks.
func (c JoinCalls) Racks(ctx context.Context, body wire.Page) (*wire.Racks, error) {
	return read[wire.Racks](ctx, c.f, "racks", body)
}

// Sleds returns one page of the list of sleds that have sent a heartbeat in the last 30 seconds.
func (c JoinCalls) Sleds(ctx context.Context, body wire.Page) (*wire.Sleds, error) {
	return read[wire.Sleds](ctx, c.f, "sleds", body)
}
