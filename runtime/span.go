package runtime

import (
	"context"
	"strconv"
	"time"

	"muster/runtime/spec"
	"muster/wire"
)

// startSpan starts the tracing span of an exchange if tracing is enabled. The span is named
// <function>.<op>. startSpan replaces the request's traceparent header, so that KV records written
// by the handler refer to the new span as their parent.
func (x *exchange) startSpan() {
	if x.service.bus.tracer == nil {
		return
	}
	in := &x.in
	s := spec.Span{
		Name: x.service.fn.Name + "." + x.op.Name, Kind: spec.SpanRequest, Parent: spec.TraceOf(in.Header[wire.HeaderTraceparent]), Start: in.Arrived,
		Attributes: map[string]string{
			"messaging.system": "nats", "messaging.destination.name": in.Subject,
			"muster.request_id": in.First(wire.HeaderRequestID), "cloudevents.event_id": in.Cause,
		},
	}
	if in.Trigger { // in.Cause is the trigger's CloudEvents ID
		s.Kind = spec.SpanTrigger
	}
	if in.Header == nil {
		in.Header = map[string][]string{}
	}
	traceparent, end := x.service.bus.tracer(s)
	in.Header[wire.HeaderTraceparent], x.endSpan = []string{traceparent}, end
}

// finishSpan ends the exchange's span, if it has one. e is nil on success.
func (x *exchange) finishSpan(e *wire.Error) {
	if x.endSpan != nil {
		x.endSpan(e)
	}
}

// withTracing wraps a background worker, which calls Step repeatedly for each new revision of a key
// in a KV bucket. Each step that names a completed stage in Progress.Did is recorded as a span. The
// span starts when the revision was delivered to this process, and its parent is the trace stored
// with the revision (a.Trace). Steps that only wait produce no span, because they may repeat for
// days.
func (s *Service) withTracing(w Worker) Worker {
	step, tracer := w.Step, s.bus.tracer
	w.Step = func(ctx context.Context, key string, a spec.Attempt) spec.Progress {
		if tracer == nil {
			a.Trace = ""
			return step(ctx, key, a)
		}
		deliveredAt := time.Now().Add(-a.Age)
		p := step(ctx, key, a)
		if p.Did != "" {
			_, end := tracer(spec.Span{
				Name: s.fn.Name + " " + p.Did, Kind: spec.SpanStep, Parent: a.Trace, Start: deliveredAt,
				Attributes: map[string]string{"muster.key": key, "muster.revision": strconv.FormatUint(a.Revision, 10)},
			})
			end(nil)
		}
		return p
	}
	return w
}
