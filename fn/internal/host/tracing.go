package host

import (
	"context"
	"log/slog"

	"muster/runtime/spec"
)

func newTracer(context.Context, string, *slog.Logger) (tracer spec.Tracer, flush func()) {
	return nil, func() {}
}
