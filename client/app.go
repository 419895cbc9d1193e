package client

import (
	"context"

	"github.com/nats-io/nats.go"

	"muster/wire"
)

// AppCalls is the client of the app function. Create one with [App].
//
// A call that changes an app returns once the change is stored. Poll [AppCalls.Status] for its progress.
type AppCalls struct{ f function }

// App returns a client of the app function that uses nc.
func App(nc *nats.Conn) AppCalls { return AppCalls{function{nc, wire.App}} }

// List returns one page of the apps, with their state.
func (c AppCalls) List(ctx context.Context, page wire.Page) (*wire.Apps, error) {
	return read[wire.Apps](ctx, c.f, "list", page)
}

// Status returns an app's state, versions, hives and recent changes.
func (c AppCalls) Status(ctx context.Context, app string) (*wire.AppStatus, error) {
	return read[wire.AppStatus](ctx, c.f, "status", nil, app)
}

// Plan returns what [AppCalls.Apply] would do.
func (c AppCalls) Plan(ctx context.Context, app string, body wire.AppApply) (*wire.AppPlan, error) {
	return read[wire.AppPlan](ctx, c.f, "plan", body, app)
}

// Apply creates or changes an app. The files and secrets that its config names must be stored already.
// An equal definition changes nothing, unless its version has failed.
func (c AppCalls) Apply(ctx context.Context, app string, body wire.AppApply) (*wire.AppChanged, error) {
	return call[wire.AppChanged](ctx, c.f, "apply", body, app)
}

// Rollback returns an app to its last good version or, if that is the newest, to the last one with a
// different config. Once that has ended, another call undoes it, so use [WithRequestID] to retry.
func (c AppCalls) Rollback(ctx context.Context, app string) (*wire.AppChanged, error) {
	return c.RollbackWith(ctx, app, wire.AppRollback{})
}

// RollbackWith is [AppCalls.Rollback] with a choice of the version and its secrets.
func (c AppCalls) RollbackWith(ctx context.Context, app string, body wire.AppRollback) (*wire.AppChanged, error) {
	return call[wire.AppChanged](ctx, c.f, "rollback", body, app)
}

// Restart restarts an app in a rollout, with the newest versions of its secrets.
func (c AppCalls) Restart(ctx context.Context, app string) (*wire.AppChanged, error) {
	return call[wire.AppChanged](ctx, c.f, "restart", nil, app)
}

// Resume continues an app that was restored from a backup.
func (c AppCalls) Resume(ctx context.Context, app string) (*wire.AppChanged, error) {
	return call[wire.AppChanged](ctx, c.f, "resume", nil, app)
}

// Run has a command run once, with the app's files and secrets. Poll [AppCalls.Status] for its outcome, and
// read its output with [DeclareCalls.Logs]. Each call starts another run, so use [WithRequestID] to retry.
func (c AppCalls) Run(ctx context.Context, app string, body wire.AppRunStart) (*wire.AppRunChanged, error) {
	return call[wire.AppRunChanged](ctx, c.f, "run", body, app)
}

// Cancel has a run stopped, or gives it up if its hive does not reply.
func (c AppCalls) Cancel(ctx context.Context, app string, body wire.AppRunCancel) (*wire.AppRunChanged, error) {
	return call[wire.AppRunChanged](ctx, c.f, "cancel", body, app)
}

// Remove sets an app's agents offline, and then deletes the app. The agents keep their data.
func (c AppCalls) Remove(ctx context.Context, app string, body wire.AppRemove) (*wire.AppChanged, error) {
	return call[wire.AppChanged](ctx, c.f, "remove", body, app)
}
