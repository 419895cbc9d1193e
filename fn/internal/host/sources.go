package host

import (
	"context"

	"muster/runtime/spec"
)

type sources struct{ *host }

func newSources(h *host) *sources { return &sources{h} }

func (s *sources) run(context.Context) {}

func (s *sources) checks() []spec.Check { return nil }
