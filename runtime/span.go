package runtime

import (
	"context"
	"strconv"
	"time"

	"muster/runtime/spec"
	"muster/wire"
)

// trace begins the span of an exchange, if spans are wanted. What is stored for it then names that span as its parent.
func (x *exchange) trace() {
	if x.s.bus.tracer == nil {
		return
	}
	in := &x.in
	s := spec.Span{
		Name: x.s.fn.Name + "." + x.op.Name, Kind: spec.SpanRequest, Parent: spec.TraceOf(in.Header[wire.HeaderTraceparent]), Start: in.Arrived,
		Attributes: map[string]string{
			"messaging.system": "nats", "messaging.destination.name": in.Subject,
			"muster.request_id": in.First(wire.HeaderRequestID), "cloudevents.event_id": in.Cause,
		},
	}
	if in.Trigger {
		s.Kind = spec.SpanTrigger
	}
	if in.Header == nil {
		in.Header = map[string][]string{}
	}
	own, end := x.s.bus.tracer(s)
	in.Header[wire.HeaderTraceparent], x.endSpan = []string{own}, end
}

// traced ends it with the one answer; nil for a success.
func (x *exchange) traced(e *wire.Error) {
	if x.endSpan != nil {
		x.endSpan(e)
	}
}

// spanned has each step that tells what it did be a span, from when its revision came. Looks that only wait make none: they may go on
// for days.
func (s *Service) spanned(w Worker) Worker {
	step, tracer := w.Step, s.bus.tracer
	w.Step = func(ctx context.Context, key string, a spec.Attempt) spec.Progress {
		if tracer == nil {
			a.Trace = ""
			return step(ctx, key, a)
		}
		came := time.Now().Add(-a.Age)
		p := step(ctx, key, a)
		if p.Did != "" {
			_, end := tracer(spec.Span{
				Name: s.fn.Name + " " + p.Did, Kind: spec.SpanStep, Parent: a.Trace, Start: came,
				Attributes: map[string]string{"muster.key": key, "muster.revision": strconv.FormatUint(a.Revision, 10)},
			})
			end(nil)
		}
		return p
	}
	return w
}
