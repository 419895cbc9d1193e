// Package otlp sends spans to an OpenTelemetry collector, as the variables OTEL_* say. Start with [FromEnv].
//
// Nothing waits for the collector: spans that it does not take in time are dropped. Only the program imports this package.
package otlp

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"muster/runtime/spec"
	"muster/wire"
)

const (
	flushWithin = 900 * time.Millisecond // a process that stops has a second left
	maxValue    = 256                    // bytes of an attribute; callers choose subjects

	sdkVerbosity = 3 // moves the SDK's warnings to debug level, and its chattier messages below that
)

var kinds = map[spec.SpanKind]trace.SpanKind{
	spec.SpanRequest: trace.SpanKindServer, spec.SpanTrigger: trace.SpanKindConsumer, spec.SpanStep: trace.SpanKindInternal,
}

// FromEnv makes the tracer of a build of the program, nil when no collector is named. flush sends what is left, and ends it.
func FromEnv(ctx context.Context, build string, log *slog.Logger) (t spec.Tracer, flush func(), err error) {
	s, err := readSettings(os.Getenv)
	if s == nil {
		return nil, func() {}, err
	}
	// By default the SDK prints to standard error, in a format of its own.
	otel.SetLogger(logr.FromSlogHandler(log.Handler()).V(sdkVerbosity))
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn("OpenTelemetry reported a problem", "cause", err) }))
	who, err := resource.New(ctx, resource.WithAttributes(attribute.String("service.name", "muster"), attribute.String("service.version", build)),
		resource.WithHost(), resource.WithProcessPID(), resource.WithFromEnv())
	if err != nil && !errors.Is(err, resource.ErrPartialResource) { // the SDK skips and reports malformed attributes
		return nil, func() {}, fmt.Errorf("detect resource attributes: %w", err)
	}
	exporter, err := newExporter(ctx, s, log)
	if err != nil {
		return nil, func() {}, err
	}
	provider := sdk.NewTracerProvider(sdk.WithBatcher(exporter), sdk.WithResource(who))
	return tracerOf(provider.Tracer("muster")), func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushWithin)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			log.Warn("the last spans were not sent", "cause", err)
		}
	}, nil
}

func tracerOf(t trace.Tracer) spec.Tracer {
	var w3c propagation.TraceContext
	return func(s spec.Span) (string, func(*wire.Error)) {
		carrier := propagation.MapCarrier{wire.HeaderTraceparent: s.Parent}
		ctx, span := t.Start(w3c.Extract(context.Background(), carrier), s.Name, trace.WithSpanKind(kinds[s.Kind]), trace.WithTimestamp(s.Start))
		for key, value := range s.Attributes {
			if value != "" { // one that is no UTF-8 would spoil the whole batch
				span.SetAttributes(attribute.String(key, strings.ToValidUTF8(value[:min(len(value), maxValue)], "?")))
			}
		}
		w3c.Inject(ctx, carrier)
		return carrier[wire.HeaderTraceparent], func(e *wire.Error) {
			if e != nil {
				span.SetAttributes(attribute.String("error.type", string(e.Code)))
				if e.Code.Status() >= 500 || s.Kind != spec.SpanRequest { // a refusal is the caller's matter
					span.SetStatus(codes.Error, string(e.Code))
				}
			}
			span.End()
		}
	}
}
