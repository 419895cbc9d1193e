package host

import (
	"context"
	"log/slog"
	"strings"

	"muster/internal/fn/core"
	"muster/runtime/otlp"
	"muster/runtime/spec"
	"muster/wire"
)

// Package runtime records a span for each request, trigger and job. This file adds the work that
// bypasses it: timers, schedules, reactions, and effects and sends whose outcome is awaited.

// newTracer returns the tracer that the OTEL_* variables ask for, or nil.
func newTracer(ctx context.Context, function, version string, log *slog.Logger) (tracer spec.Tracer, flush func(), err error) {
	export, flush, err := otlp.ForService(ctx, function, version, log)
	if export == nil {
		return nil, flush, err
	}
	asWritten := strings.NewReplacer(".private_", ".", ".result_", ".")
	return func(s spec.Span) (string, func(*wire.Error)) {
		if s.Name == function+"."+core.JobAwaited { // await records a span that names the work
			return s.Parent, func(*wire.Error) {}
		}
		s.Name = asWritten.Replace(s.Name)
		return export(s)
	}, flush, nil
}

// startSpan starts a span under the traceparent in trace, and replaces that by the span's own. The
// span's name is the function's, followed by the parts of name. cause is the id of the timer, event or job.
func (h *host) startSpan(trace *string, key, cause string, name ...string) (end func(error)) {
	if h.tracer == nil {
		return func(error) {}
	}
	var finish func(*wire.Error)
	*trace, finish = h.tracer(spec.Span{
		Name: h.def.Name + strings.Join(name, ""), Kind: spec.SpanTrigger, Parent: *trace,
		Attributes: map[string]string{"muster.key": key, "cloudevents.event_id": cause},
	})
	return func(err error) {
		if err == nil {
			finish(nil)
		} else {
			finish(wire.AsError(err))
		}
	}
}

// startAwaitedSpan is like startSpan for one attempt at an awaited effect or send.
func (h *host) startAwaitedSpan(a core.Awaited, in *core.Input) (end func(error)) {
	if a.Function == "" {
		return h.startSpan(&in.Trace, in.Key, in.ID, ".", a.Op)
	}
	return h.startSpan(&in.Trace, in.Key, in.ID, " send ", a.Function, ".", a.Op)
}
