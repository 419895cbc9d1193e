package ingress

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"

	"muster/internal/custom"
	"muster/internal/fn/share"
	"muster/internal/schema"
	"muster/runtime/payload"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/trigger"
	"muster/wire"
)

// accepted is the body of a response with the status 202.
type accepted struct {
	Source string `json:"source"`
	ID     string `json:"id"`
}

// isOwnSource reports whether Muster's own triggers have a source. An event with it would be recorded
// under another author, and could take the ids of that author's triggers.
func isOwnSource(source string) bool {
	return source == "/webhook" || source == "/http" || strings.HasPrefix(source, "/http/") || strings.HasPrefix(source, wire.EventSource("fn/")) || source == wire.EventSource("subjects")
}

// enqueue checks a request, and stores it as a trigger with publish. The trigger's source and id form
// its request id. They are a CloudEvent's own, except in a webhook's delivery.
func (g *Ingress) enqueue(x *exchange, op opDefinition, source string, publish func(*nats.Msg) (*nats.Msg, error)) (int, []byte, error) {
	if !op.Triggerable {
		return 0, nil, wire.Invalid("op", "the op %s changes nothing, so it takes no events and cannot respond asynchronously", x.op)
	}
	ids, kind, trace := accepted{source, cmp.Or(x.id, rand.Text())}, wire.Subject(x.function, x.op), x.Header["Traceparent"]
	if isEvent(x.Header) {
		e, err := trigger.DecodeEvent(x.Header, x.body)
		if err != nil {
			return 0, nil, err
		}
		if x.body, kind = e.Data(), e.Type(); x.session != nil {
			if isOwnSource(e.Source()) {
				return 0, nil, wire.Invalid("source", "the event's source is one of Muster's own; use another")
			}
			ids, x.id = accepted{e.Source(), e.ID()}, wire.TriggerID(e.Source(), e.ID())
		}
		if own, isText := e.Extensions()[wire.HeaderTraceparent].(string); isText {
			trace = []string{own}
		}
	}
	if err := checkBody(x.body, op.rules()); err != nil {
		return 0, nil, err
	}
	receipt, err := json.Marshal(ids)
	if err != nil {
		return 0, nil, err
	}
	m := &nats.Msg{Subject: wire.TriggerSubject(x.function, x.op, wire.EscapeKey(x.key)), Data: x.body, Header: nats.Header{
		wire.HeaderCESpecVersion: {"1.0"}, wire.HeaderCEType: {wire.EncodeHeader(kind)},
		wire.HeaderCESource: {wire.EncodeHeader(ids.Source)}, wire.HeaderCEID: {wire.EncodeHeader(ids.ID)},
	}}
	if valid := spec.TraceOf(trace); valid != "" {
		m.Header.Set(wire.HeaderTraceparent, valid)
	}
	err = g.storeTrigger(x.function, m, publish)
	if _, isExplained := errors.AsType[*wire.Error](err); isExplained {
		return 0, nil, err
	} else if err != nil {
		return 0, nil, server.AsUnavailable("stream "+wire.StreamTriggers, err).With("outcome", wire.Unknown)
	}
	if prefersAsync(x.Header) {
		x.response.Set("Preference-Applied", "respond-async")
	}
	return http.StatusAccepted, receipt, nil
}

// storeTrigger publishes m, provided that its function has not used up its share of the stream.
func (g *Ingress) storeTrigger(function string, m *nats.Msg, publish func(*nats.Msg) (*nats.Msg, error)) error {
	if g.meter != nil {
		ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
		defer cancel()
		done, err := g.meter.Admit(ctx, function, m)
		if err != nil {
			return wire.AsError(err).With("outcome", wire.NotApplied)
		}
		defer done()
	}

	ack, err := publish(m)
	if err != nil {
		return err
	}
	return share.CheckAck(ack)
}

// checkBody returns an error if an op with the given rules would reject body. Where only the op's Go type
// could decide, it accepts the body.
func checkBody(body []byte, rules *schema.Rules) error {
	if custom.DeeperThan(body, custom.MaxDepth) {
		return wire.Invalid("", "the body is nested more than %d levels deep", custom.MaxDepth)
	} else if err := payload.DecodeLenient(body, &struct{}{}); err != nil {
		return err
	}
	switch v := rules.Check(body); {
	case v == nil:
		return nil
	case v.IsPostponed:
		return schema.Postponed()
	case v.Field == "":
		return wire.Invalid("", "the body %s", v.Problem)
	default:
		return wire.Invalid(payload.Printable(v.Field), "field %s %s", payload.Printable(v.Field), v.Problem)
	}
}
