package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// DeclareCalls are the calls of function declare, which says what hives run.
type DeclareCalls struct{ f function }

// Declare asks function declare over a connection.
func Declare(nc *nats.Conn) DeclareCalls { return DeclareCalls{function{nc, wire.Declare}} }

// Set sets the state of an agent.
func (c DeclareCalls) Set(ctx context.Context, hive, agent string, body wire.Set) (*wire.Declaration, error) {
	return call[wire.Declaration](ctx, c.f, "set", body, hive, agent)
}

// Create sets the state of an agent that may have been destroyed.
func (c DeclareCalls) Create(ctx context.Context, hive, agent string, body wire.Set) (*wire.Declaration, error) {
	return call[wire.Declaration](ctx, c.f, "create", body, hive, agent)
}

// Apply sets several agents of a hive at once.
func (c DeclareCalls) Apply(ctx context.Context, hive string, body wire.Apply) (*wire.Declaration, error) {
	return call[wire.Declaration](ctx, c.f, "apply", body, hive)
}

// View tells what a hive should run.
func (c DeclareCalls) View(ctx context.Context, hive string) (*wire.Declaration, error) {
	return call[wire.Declaration](ctx, c.f, "view", nil, hive)
}

// Status tells what a hive runs, beside what it should.
func (c DeclareCalls) Status(ctx context.Context, hive string) (*wire.HiveStatus, error) {
	return call[wire.HiveStatus](ctx, c.f, "status", nil, hive)
}

// List lists the hives, in pages.
func (c DeclareCalls) List(ctx context.Context, body wire.HiveQuery) (*wire.Hives, error) {
	return call[wire.Hives](ctx, c.f, "list", body)
}

// Fleet tells how many hives are in sync, off and silent, and lists the worst in pages.
func (c DeclareCalls) Fleet(ctx context.Context, body wire.HiveQuery) (*wire.Fleet, error) {
	return call[wire.Fleet](ctx, c.f, "fleet", body)
}

// History tells who changed what of a hive, newest first.
func (c DeclareCalls) History(ctx context.Context, hive string, body wire.HistoryQuery) (*wire.History, error) {
	return call[wire.History](ctx, c.f, "history", body, hive)
}

// Undo takes back what a revision changed, or brings a hive back to a revision.
func (c DeclareCalls) Undo(ctx context.Context, hive string, body wire.Undo) (*wire.Undone, error) {
	return call[wire.Undone](ctx, c.f, "undo", body, hive)
}

// Remove takes out a hive that is gone.
func (c DeclareCalls) Remove(ctx context.Context, hive string, body wire.RemoveHive) (*wire.HiveRemoved, error) {
	return call[wire.HiveRemoved](ctx, c.f, "remove", body, hive)
}

// Prune removes the entries of agents whose destruction the hive has confirmed.
func (c DeclareCalls) Prune(ctx context.Context, hive string, body wire.Prune) (*wire.Pruned, error) {
	return call[wire.Pruned](ctx, c.f, "prune", body, hive)
}

// Label sets and removes labels of a hive, and tells all that it has.
func (c DeclareCalls) Label(ctx context.Context, hive string, body wire.Label) (*wire.Labelled, error) {
	return call[wire.Labelled](ctx, c.f, "label", body, hive)
}
