package runner

import (
	"context"

	"muster/wire"
)

// This file keeps the names that programs written against a release use.

// Deprecated: Use [Request].
type Order = Request

// Deprecated: Use [Runner.Apply].
func (r *Runner) Bring(ctx context.Context, o Request) error { return r.Apply(ctx, o) }

// Deprecated: Use [Runner.Check].
func (r *Runner) Look(ctx context.Context, name string, state wire.State) error {
	return r.Check(ctx, name, state)
}

// Deprecated: Use [Runner.HasCommand].
func (r *Runner) Looks(name string) bool { return r.HasCommand(name) }

// Deprecated: Use [Runner.WouldKeep].
func (r *Runner) Keeps(name, config string) bool { return r.WouldKeep(name, config) }

// Deprecated: Use [Exit].
type End = Exit

// Deprecated: Use [Runner.Exits].
func (r *Runner) Ends() <-chan string { return r.Exits() }

// Deprecated: Use [Runner.TakeExit].
func (r *Runner) Ended(name string) *Exit { return r.TakeExit(name) }

// Deprecated: Use [Runner.Running].
func (r *Runner) Runs(name string) bool { return r.Running(name) }

// Deprecated: Use [Adopted].
type Found = Adopted
