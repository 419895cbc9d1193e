// Package otlp exports trace spans to an OpenTelemetry collector, configured by the standard OTEL_*
// environment variables. Start with [FromEnv].
//
// Muster's request handlers never wait for the collector: spans that it does not accept in time are
// dropped. The package does without the OpenTelemetry SDK, because every custom function links it,
// and the SDK's exporter would add gRPC and a quarter to the size of each.
package otlp

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"muster/runtime/spec"
	"muster/wire"
)

// flushTimeout must fit in the second that the process's shutdown leaves for flushing.
const flushTimeout = 900 * time.Millisecond

// FromEnv returns a tracer that is configured from the environment, or nil if tracing is disabled
// or no collector endpoint is set. build is reported as the service version. flush exports the
// remaining spans and shuts the tracer down; it is never nil.
func FromEnv(ctx context.Context, build string, log *slog.Logger) (t spec.Tracer, flush func(), err error) {
	return ForService(ctx, "muster", build, log)
}

// ForService is like [FromEnv], with another default for the service's name than "muster".
func ForService(ctx context.Context, service, build string, log *slog.Logger) (t spec.Tracer, flush func(), err error) {
	s, err := readSettings(os.Getenv)
	if s == nil { // tracing is off, or err describes an invalid setting
		return nil, func() {}, err
	}
	host, _ := os.Hostname() // an empty attribute is omitted
	resource := s.resource(map[string]string{"service.name": service, "service.version": build, "host.name": host})
	for _, name := range s.ignored {
		log.Warn("ignoring a malformed or unsupported value", "variable", name)
	}
	q := &queue{settings: s, exporter: newExporter(s, resource, log), spans: make(chan *span, s.queueSize), stop: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() { q.run(ctx) })
	return q.start, sync.OnceFunc(func() {
		defer cancel()
		defer time.AfterFunc(flushTimeout, cancel).Stop()
		close(q.stop)
		running.Wait()
	}), nil
}

// span is a sampled span.
type span struct {
	spec.Span
	traceContext
	parentID [8]byte // zero for the root of a trace
	end      time.Time
	code     wire.Code // of its error
	isFailed bool
}

// traceContext is the content of a W3C traceparent.
type traceContext struct {
	traceID [16]byte
	spanID  [8]byte
	flags   byte
}

const flagSampled = 1

// parseTraceparent returns the zero value if text is not a valid traceparent.
func parseTraceparent(text string) (c traceContext) {
	if text = spec.TraceOf([]string{text}); text != "" {
		raw, _ := hex.DecodeString(text[3:35] + text[36:52] + text[53:]) // TraceOf has checked the digits
		c = traceContext{[16]byte(raw), [8]byte(raw[16:]), raw[24]}
	}
	return c
}

func (c traceContext) String() string {
	return fmt.Sprintf("00-%x-%x-%02x", c.traceID, c.spanID, c.flags)
}

// queue holds the finished spans until they are exported in batches.
type queue struct {
	*settings
	exporter *exporter
	spans    chan *span
	stop     chan struct{}
}

// start implements [spec.Tracer].
func (q *queue) start(started spec.Span) (traceparent string, end func(*wire.Error)) {
	parent := parseTraceparent(started.Parent)
	c, isRoot := parent, parent == traceContext{}
	if isRoot {
		binary.BigEndian.PutUint64(c.traceID[:], rand.Uint64()|1) // an id must not be zero
		binary.BigEndian.PutUint64(c.traceID[8:], rand.Uint64())
	}
	binary.BigEndian.PutUint64(c.spanID[:], rand.Uint64()|1)
	if isRoot || !q.followParent {
		c.flags &^= flagSampled
		// The SDKs decide in the same way, so that all services keep the same traces.
		if binary.BigEndian.Uint64(c.traceID[8:])>>1 < uint64(q.ratio*(1<<63)) {
			c.flags |= flagSampled
		}
	}
	if c.flags&flagSampled == 0 {
		return c.String(), func(*wire.Error) {}
	}
	if started.Start.IsZero() {
		started.Start = time.Now()
	}
	return c.String(), func(e *wire.Error) {
		s := &span{Span: started, traceContext: c, parentID: parent.spanID, end: time.Now()}
		if e != nil {
			// An error whose code maps to an HTTP 4xx status is the caller's fault, so it does not
			// mark a request span as failed. Any error fails a span of another kind.
			s.code, s.isFailed = e.Code, e.Status() >= 500 || s.Kind != spec.SpanRequest
		}
		select {
		case q.spans <- s:
		default:
		}
	}
}

// run exports a batch when it is full or its first span has waited long enough. After q.stop is
// closed, it exports the spans that are queued until ctx ends.
func (q *queue) run(ctx context.Context) {
	defer q.exporter.client.CloseIdleConnections()
	for ctx.Err() == nil {
		batch := q.nextBatch()
		if len(batch) == 0 {
			return
		}
		q.exporter.export(ctx, batch)
	}
}

func (q *queue) nextBatch() (batch []*span) {
	var due <-chan time.Time
	for len(batch) < q.batchSize {
		select {
		case s := <-q.spans:
			if batch = append(batch, s); due == nil {
				due = time.After(q.delay)
			}
		case <-due:
			return batch
		case <-q.stop:
			if len(q.spans) == 0 {
				return batch
			}
		}
	}
	return batch
}
