// Package otlp exports trace spans to an OpenTelemetry collector, configured by the standard OTEL_*
// environment variables. Start with [FromEnv].
//
// Muster's request handlers never wait for the collector: spans that it does not accept in time are
// dropped. Only the muster command imports this package, so programs that use Muster as a library
// do not depend on the OpenTelemetry SDK.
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
	flushTimeout      = 900 * time.Millisecond // must fit in the second that the process's shutdown leaves for flushing
	maxAttributeBytes = 256                    // attributes include NATS subjects, whose length callers control

	sdkVerbosity = 3 // moves the SDK's warnings to debug level, and its chattier messages below that
)

// spanKinds maps Muster's units of work to OpenTelemetry's kinds: a NATS request, a trigger, and a
// step of a background worker.
var spanKinds = map[spec.SpanKind]trace.SpanKind{
	spec.SpanRequest: trace.SpanKindServer, spec.SpanTrigger: trace.SpanKindConsumer, spec.SpanStep: trace.SpanKindInternal,
}

// FromEnv returns a tracer that is configured from the environment, or nil if tracing is disabled
// or no collector endpoint is set. build is reported as the service version. flush exports the
// remaining spans and shuts the tracer down; it is never nil.
func FromEnv(ctx context.Context, build string, log *slog.Logger) (t spec.Tracer, flush func(), err error) {
	s, err := readSettings(os.Getenv)
	if s == nil { // tracing is off, or err describes an invalid setting
		return nil, func() {}, err
	}
	// By default the SDK prints to standard error, in a format of its own.
	otel.SetLogger(logr.FromSlogHandler(log.Handler()).V(sdkVerbosity))
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn("OpenTelemetry reported a problem", "cause", err) }))
	res, err := resource.New(ctx, resource.WithAttributes(attribute.String("service.name", "muster"), attribute.String("service.version", build)),
		resource.WithHost(), resource.WithProcessPID(), resource.WithFromEnv())
	if err != nil && !errors.Is(err, resource.ErrPartialResource) { // the SDK skips and reports malformed attributes
		return nil, func() {}, fmt.Errorf("detect resource attributes: %w", err)
	}
	exporter, err := newExporter(ctx, s, log)
	if err != nil {
		return nil, func() {}, err
	}
	provider := sdk.NewTracerProvider(sdk.WithBatcher(exporter), sdk.WithResource(res))
	return tracerOf(provider.Tracer("muster")), func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			log.Warn("could not export the remaining spans at shutdown", "cause", err)
		}
	}, nil
}

// tracerOf adapts an OpenTelemetry tracer to [spec.Tracer], which starts a span and returns its W3C
// traceparent and a function that ends it.
func tracerOf(t trace.Tracer) spec.Tracer {
	var w3c propagation.TraceContext
	return func(s spec.Span) (string, func(*wire.Error)) {
		carrier := propagation.MapCarrier{wire.HeaderTraceparent: s.Parent}
		ctx, span := t.Start(w3c.Extract(context.Background(), carrier), s.Name, trace.WithSpanKind(spanKinds[s.Kind]), trace.WithTimestamp(s.Start))
		for key, value := range s.Attributes {
			if value != "" { // sanitize: invalid UTF-8 would make the whole batch fail
				span.SetAttributes(attribute.String(key, strings.ToValidUTF8(value[:min(len(value), maxAttributeBytes)], "?")))
			}
		}
		w3c.Inject(ctx, carrier)
		return carrier[wire.HeaderTraceparent], func(e *wire.Error) {
			if e != nil {
				span.SetAttributes(attribute.String("error.type", string(e.Code)))
				// An error whose code maps to an HTTP 4xx status is the caller's fault, so it does
				// not mark a request span as failed. Any error fails a span of another kind.
				if e.Status() >= 500 || s.Kind != spec.SpanRequest {
					span.SetStatus(codes.Error, string(e.Code))
				}
			}
			span.End()
		}
	}
}
