package client

import (
	"context"

	"muster/wire"
)

// Pause stops a custom function's queued work, such as its sends, timers and triggers. It still serves requests.
func (c RegistryCalls) Pause(ctx context.Context, function string) (*wire.PauseChanged, error) {
	return call[wire.PauseChanged](ctx, c.f, "pause", nil, function)
}

// Resume ends a pause.
func (c RegistryCalls) Resume(ctx context.Context, function string) (*wire.PauseChanged, error) {
	return call[wire.PauseChanged](ctx, c.f, "resume", nil, function)
}

// Drop permanently deletes the waiting work of a paused function. Repeat it while the reply is unfinished.
func (c RegistryCalls) Drop(ctx context.Context, function string) (*wire.Dropped, error) {
	return call[wire.Dropped](ctx, c.f, "drop", nil, function)
}
