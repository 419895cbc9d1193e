package host

import (
	"context"
	"time"

	"muster/internal/custom"
	"muster/internal/release"
	"muster/wire"
)

// This file tracks the function's level: the lowest of the cluster's level and those of its replicas. The
// replica asks the registry before it serves, and the reply to each report updates the answer. Unlike the
// cluster's level, it falls while an older replica runs.

// levelWithin limits how long a silent registry delays the start of a replica.
const levelWithin = time.Second

// lacksLevel returns nil if the function may use the stored formats of a level. Otherwise it returns a
// retryable [*wire.Error] that names the obstacle. It does not block.
func (h *host) lacksLevel(level int) error {
	return h.bus.Level().Require(level, "this feature")
}

// loadLevel asks the registry for the function's level.
func (h *host) loadLevel(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, levelWithin)
	defer cancel()

	var reply custom.FunctionLevel
	err := h.askRegistry(ctx, custom.EventsSubject(h.def.Name, h.def.Name), custom.EventQuery{Level: true}, &reply)

	// An older registry rejects the query's field.
	if err != nil && wire.AsError(err).Code != wire.InvalidRequest {
		reply.Level.Waiting = wire.AsError(err).Message
	}
	h.noteLevel(reply.Level)
}

// noteLevel takes in a reply of the registry.
func (h *host) noteLevel(s release.State) {
	if s == (release.State{}) {
		s.Waiting = "a replica of the registry runs an older release; upgrade it"
	}

	// A function keeps serving in a cluster that is newer than its build.
	s.Level = min(s.Level, release.Current)
	h.bus.Level().Set(s)
}
