package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// RolloutCalls is the client of the rollout function. A rollout halts or rolls back if the hives
// that it has changed do not stay healthy. Create a RolloutCalls with [Rollout].
//
// A method fails with [wire.RolloutState] if the rollout's state does not allow the call, or if two
// active (running, paused or rolling back) rollouts would change the same agent on the same hive.
type RolloutCalls struct{ f function }

// Rollout returns a client of the rollout function that uses nc.
func Rollout(nc *nats.Conn) RolloutCalls { return RolloutCalls{function{nc, wire.Rollout}} }

// Start begins a rollout with the given name, and returns once the rollout is stored. Use
// [RolloutCalls.Status] to follow its progress.
func (c RolloutCalls) Start(ctx context.Context, rollout string, body wire.RolloutStart) (*wire.RolloutStarted, error) {
	return call[wire.RolloutStarted](ctx, c.f, "start", body, rollout)
}

// Status returns a rollout's state and progress.
func (c RolloutCalls) Status(ctx context.Context, rollout string) (*wire.RolloutStatus, error) {
	return read[wire.RolloutStatus](ctx, c.f, "status", nil, rollout)
}

// Pause stops a running rollout from changing more hives. Changes that were already sent are still
// applied.
func (c RolloutCalls) Pause(ctx context.Context, rollout string) (*wire.RolloutStatus, error) {
	return call[wire.RolloutStatus](ctx, c.f, "pause", nil, rollout)
}

// Resume continues a rollout that is paused, halted or superseded; see [wire.RolloutStage].
func (c RolloutCalls) Resume(ctx context.Context, rollout string) (*wire.RolloutStatus, error) {
	return call[wire.RolloutStatus](ctx, c.f, "resume", nil, rollout)
}

// Return rolls back a rollout. It returns once the rollback has begun; the rollback has finished
// when the state is [wire.RolloutReturned].
func (c RolloutCalls) Return(ctx context.Context, rollout string) (*wire.RolloutStatus, error) {
	return call[wire.RolloutStatus](ctx, c.f, "return", nil, rollout)
}

// Cancel ends a rollout and leaves its hives as they are.
func (c RolloutCalls) Cancel(ctx context.Context, rollout string) (*wire.RolloutStatus, error) {
	return call[wire.RolloutStatus](ctx, c.f, "cancel", nil, rollout)
}

// Remove deletes a rollout that is done, rolled back, cancelled or superseded. A deleted rollout
// can no longer be rolled back.
func (c RolloutCalls) Remove(ctx context.Context, rollout string) (*wire.RolloutRemoved, error) {
	return call[wire.RolloutRemoved](ctx, c.f, "remove", nil, rollout)
}

// List returns one page of the rollouts.
func (c RolloutCalls) List(ctx context.Context, body wire.Page) (*wire.Rollouts, error) {
	return read[wire.Rollouts](ctx, c.f, "list", body)
}
