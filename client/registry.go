package client

import (
	"cmp"
	"context"

	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/internal/resend"
	"muster/wire"
)

// RegistryCalls is the client of the registry, which keeps track of custom functions. Create one
// with [Registry].
type RegistryCalls struct{ f function }

// Registry returns a client of the registry that uses nc.
func Registry(nc *nats.Conn) RegistryCalls { return RegistryCalls{function{nc, wire.Registry}} }

// List returns one page of the custom functions, with their status.
func (c RegistryCalls) List(ctx context.Context, page wire.Page) (*wire.CustomFunctions, error) {
	return read[wire.CustomFunctions](ctx, c.f, "list", page)
}

// Status returns the status of one custom function, also while it is down.
func (c RegistryCalls) Status(ctx context.Context, function string) (*wire.FunctionStatus, error) {
	return read[wire.FunctionStatus](ctx, c.f, "status", nil, function)
}

// History returns one page of the changes to a custom function's records, newest first.
func (c RegistryCalls) History(ctx context.Context, function string, query wire.FunctionHistoryQuery) (*wire.FunctionHistory, error) {
	return read[wire.FunctionHistory](ctx, c.f, "history", query, function)
}

// Timers returns the timers and the ticks of a custom function that are due soonest.
func (c RegistryCalls) Timers(ctx context.Context, function string, query wire.FunctionTimersQuery) (*wire.FunctionTimers, error) {
	return read[wire.FunctionTimers](ctx, c.f, "timers", query, function)
}

// Deploy has the nodes verify a stored module, and then serve it. It does not wait; see [RegistryCalls.Deployment].
func (c RegistryCalls) Deploy(ctx context.Context, function string, module wire.DeployFunction) (*wire.DeploymentChange, error) {
	return call[wire.DeploymentChange](ctx, c.f, "deploy", module, function)
}

// Rollback is like [RegistryCalls.Deploy] for an earlier version.
func (c RegistryCalls) Rollback(ctx context.Context, function string, to wire.RollBackFunction) (*wire.DeploymentChange, error) {
	return call[wire.DeploymentChange](ctx, c.f, "rollback", to, function)
}

// Deployment returns a hosted function's versions, and its state on each node.
func (c RegistryCalls) Deployment(ctx context.Context, function string) (*wire.Deployment, error) {
	return read[wire.Deployment](ctx, c.f, "deployment", nil, function)
}

// Logs returns what a hosted function has printed.
func (c RegistryCalls) Logs(ctx context.Context, function string, query wire.FunctionLogQuery) (*wire.FunctionLogs, error) {
	return read[wire.FunctionLogs](ctx, c.f, "logs", query, function)
}

// Remove forgets a custom function and dead-letters its triggers. The function's records stay. It
// fails with [wire.FunctionRunning] while the function has a replica that no node hosts. Repeat it
// while the reply is unfinished.
func (c RegistryCalls) Remove(ctx context.Context, function string) (*wire.Unregistered, error) {
	return call[wire.Unregistered](ctx, c.f, "remove", nil, function)
}

// Letters returns one page of the dead letters of all functions, without their contents.
func (c RegistryCalls) Letters(ctx context.Context, page wire.Page) (*wire.DeadLetters, error) {
	return read[wire.DeadLetters](ctx, c.f, "letters", page)
}

// Letter returns the dead letter with the given decimal number. Its secret values are masked.
func (c RegistryCalls) Letter(ctx context.Context, number string) (*wire.DeadLetter, error) {
	return read[wire.DeadLetter](ctx, c.f, "letter", nil, number)
}

// Replay publishes a dead letter as a trigger again, and removes it. A repeat changes nothing.
func (c RegistryCalls) Replay(ctx context.Context, number string) (*wire.DeadLetterRemoved, error) {
	return call[wire.DeadLetterRemoved](ctx, c.f, "replay", nil, number)
}

// Discard removes a dead letter. A repeat changes nothing.
func (c RegistryCalls) Discard(ctx context.Context, number string) (*wire.DeadLetterRemoved, error) {
	return call[wire.DeadLetterRemoved](ctx, c.f, "discard", nil, number)
}

// Call calls an op of a custom function on the record with the given key, which may be any text that
// [wire.CheckKey] accepts, such as "10.0.0.7". A failure is a [*wire.Error], whose Code may be one that
// the function defines.
func Call[Reply, Body any](ctx context.Context, nc *nats.Conn, name, op, key string, body Body) (*Reply, error) {
	if err := checkCall(name, op, key); err != nil {
		return nil, err
	}
	return send[Reply](ctx, function{nc, name}, op, wire.Subject(name, op, wire.EscapeKey(key)), body)
}

// Read is like [Call] for a read-only op. The role reader may use it, and it is resent while there is
// no reply.
func Read[Reply, Body any](ctx context.Context, nc *nats.Conn, name, op, key string, body Body) (*Reply, error) {
	if err := checkCall(name, op, key); err != nil {
		return nil, err
	}
	return send[Reply](resend.Allow(ctx, name+"."+op), function{nc, name}, op, custom.ReadSubject(name, op, wire.EscapeKey(key)), body)
}

func checkCall(name, op, key string) error {
	return cmp.Or(wire.CheckName("function", name), wire.CheckName("op", op), wire.CheckKey("key", key))
}
