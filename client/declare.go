package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// DeclareCalls is the client of the declare function, which stores each hive's declaration. Create
// one with [Declare].
type DeclareCalls struct{ f function }

// Declare returns a client of the declare function that uses nc.
func Declare(nc *nats.Conn) DeclareCalls { return DeclareCalls{function{nc, wire.Declare}} }

// Set adds an agent to a hive's declaration, or changes its desired state or config. It returns
// once the change is stored; use [DeclareCalls.Status] to see whether the hive has applied it.
// "Destroyed" is a final desired state: Set fails with [wire.AgentDestroyed] if it would give a
// destroyed agent another state.
func (c DeclareCalls) Set(ctx context.Context, hive, agent string, body wire.Set) (*wire.Declaration, error) {
	return call[wire.Declaration](ctx, c.f, "set", body, hive, agent)
}

// Create declares an agent only if it is absent or destroyed. For any other agent, Create succeeds
// and changes nothing. body.Patch and body.Existing must not be set.
func (c DeclareCalls) Create(ctx context.Context, hive, agent string, body wire.Set) (*wire.Declaration, error) {
	return call[wire.Declaration](ctx, c.f, "create", body, hive, agent)
}

// Apply sets several agents of a hive atomically, by the rules of [DeclareCalls.Set].
func (c DeclareCalls) Apply(ctx context.Context, hive string, body wire.Apply) (*wire.Declaration, error) {
	return call[wire.Declaration](ctx, c.f, "apply", body, hive)
}

// View returns a hive's declaration. It fails with [wire.HiveNotDeclared] if there is none.
func (c DeclareCalls) View(ctx context.Context, hive string) (*wire.Declaration, error) {
	return read[wire.Declaration](ctx, c.f, "view", nil, hive)
}

// Status compares a hive's declaration with the state that the hive last reported.
func (c DeclareCalls) Status(ctx context.Context, hive string) (*wire.HiveStatus, error) {
	return read[wire.HiveStatus](ctx, c.f, "status", nil, hive)
}

// List returns one page of the declared hives.
func (c DeclareCalls) List(ctx context.Context, body wire.HiveQuery) (*wire.Hives, error) {
	return read[wire.Hives](ctx, c.f, "list", body)
}

// Fleet counts the hives that are in sync, out of sync, and silent. It also returns one page of the
// out-of-sync and silent hives.
func (c DeclareCalls) Fleet(ctx context.Context, body wire.HiveQuery) (*wire.Fleet, error) {
	return read[wire.Fleet](ctx, c.f, "fleet", body)
}

// History returns one page of the changes to a hive's declaration and their authors, newest first.
func (c DeclareCalls) History(ctx context.Context, hive string, body wire.HistoryQuery) (*wire.History, error) {
	return read[wire.History](ctx, c.f, "history", body, hive)
}

// Undo reverts the changes of one revision, or reverts the whole hive to an earlier revision.
func (c DeclareCalls) Undo(ctx context.Context, hive string, body wire.Undo) (*wire.Undone, error) {
	return call[wire.Undone](ctx, c.f, "undo", body, hive)
}

// Remove deletes the declaration, last report and labels of a decommissioned hive. body.Confirm
// must be the hive's name. Unless body.Force is set, all of the hive's agents must be destroyed
// first.
func (c DeclareCalls) Remove(ctx context.Context, hive string, body wire.RemoveHive) (*wire.HiveRemoved, error) {
	return call[wire.HiveRemoved](ctx, c.f, "remove", body, hive)
}

// Prune deletes the entries of destroyed agents from a hive's declaration, but only those that the
// hive has reported as destroyed.
func (c DeclareCalls) Prune(ctx context.Context, hive string, body wire.Prune) (*wire.Pruned, error) {
	return call[wire.Pruned](ctx, c.f, "prune", body, hive)
}

// Accept lets a hive apply a declaration that was restored from a backup; see [wire.Restored]. It
// is idempotent.
func (c DeclareCalls) Accept(ctx context.Context, hive string) (*wire.Declaration, error) {
	return call[wire.Declaration](ctx, c.f, "accept", nil, hive)
}

// Label sets and removes labels of a hive, and returns all of the hive's labels.
func (c DeclareCalls) Label(ctx context.Context, hive string, body wire.Label) (*wire.Labelled, error) {
	return call[wire.Labelled](ctx, c.f, "label", body, hive)
}

// Search returns one page of the hives whose names and labels match, with their state and labels.
func (c DeclareCalls) Search(ctx context.Context, query wire.HiveSearch) (*wire.HivesFound, error) {
	return read[wire.HivesFound](ctx, c.f, "search", query)
}

// Restart restarts an agent that is up, with the newest versions of its secrets. Use [WithRequestID]
// to retry it.
func (c DeclareCalls) Restart(ctx context.Context, hive, agent string) (*wire.Declaration, error) {
	return call[wire.Declaration](ctx, c.f, "restart", nil, hive, agent)
}

// Logs returns part of an agent's output, which its hive reads from its own files.
func (c DeclareCalls) Logs(ctx context.Context, hive, agent string, query wire.LogQuery) (*wire.Logs, error) {
	return read[wire.Logs](ctx, c.f, "logs", query, hive, agent)
}
