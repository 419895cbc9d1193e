package host

import (
	"context"

	"muster/runtime/spec"
)

func (h *host) publishDefinition(context.Context, spec.Function) {}
