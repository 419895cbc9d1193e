package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// RolloutCalls are the calls of function rollout, which makes one change on many hives.
type RolloutCalls struct{ f function }

// Rollout asks function rollout over a connection.
func Rollout(nc *nats.Conn) RolloutCalls { return RolloutCalls{function{nc, wire.Rollout}} }

// Start begins a rollout, and returns once it is stored.
func (c RolloutCalls) Start(ctx context.Context, rollout string, body wire.RolloutStart) (*wire.RolloutStarted, error) {
	return call[wire.RolloutStarted](ctx, c.f, "start", body, rollout)
}

// Status tells how far it has come.
func (c RolloutCalls) Status(ctx context.Context, rollout string) (*wire.RolloutStatus, error) {
	return call[wire.RolloutStatus](ctx, c.f, "status", nil, rollout)
}

// Pause has it change no more hives.
func (c RolloutCalls) Pause(ctx context.Context, rollout string) (*wire.RolloutStatus, error) {
	return call[wire.RolloutStatus](ctx, c.f, "pause", nil, rollout)
}

// Resume has one go on that is paused or has halted.
func (c RolloutCalls) Resume(ctx context.Context, rollout string) (*wire.RolloutStatus, error) {
	return call[wire.RolloutStatus](ctx, c.f, "resume", nil, rollout)
}

// Return has it begin to take back what it has changed.
func (c RolloutCalls) Return(ctx context.Context, rollout string) (*wire.RolloutStatus, error) {
	return call[wire.RolloutStatus](ctx, c.f, "return", nil, rollout)
}

// Cancel ends a rollout and leaves its hives as they are.
func (c RolloutCalls) Cancel(ctx context.Context, rollout string) (*wire.RolloutStatus, error) {
	return call[wire.RolloutStatus](ctx, c.f, "cancel", nil, rollout)
}

// Remove deletes a rollout that has ended. It can then no longer be rolled back.
func (c RolloutCalls) Remove(ctx context.Context, rollout string) (*wire.RolloutRemoved, error) {
	return call[wire.RolloutRemoved](ctx, c.f, "remove", nil, rollout)
}

// List lists the rollouts, in pages.
func (c RolloutCalls) List(ctx context.Context, body wire.Page) (*wire.Rollouts, error) {
	return call[wire.Rollouts](ctx, c.f, "list", body)
}
