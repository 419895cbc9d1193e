package host

import (
	"muster/fn/internal/core"
	"muster/runtime/store"
)

func (s *space) admit(core.Record, core.Outcome, store.Decision) error { return nil }
