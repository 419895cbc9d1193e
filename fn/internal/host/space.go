package host

import (
	"context"

	"muster/fn/internal/core"
	"muster/runtime/store"
)

type space struct{ *host }

func newSpace(h *host) *space { return &space{h} }

func (s *space) run(context.Context) {}

// admit is called for each change before it is written.
func (s *space) admit(_ core.Record, _ core.Outcome, _ store.Decision) error { return nil }
