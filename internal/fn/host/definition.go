package host

import (
	"context"
	"errors"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/ctxtime"
	"muster/internal/custom"
	"muster/runtime/backoff"
	"muster/runtime/spec"
	"muster/wire"
)

var errNotPermitted = errors.New("the function's NATS user is from an earlier release; run muster perms again")

// publishDefinition keeps the function's schemas stored in the registry, for the HTTP ingress. The
// function works without that, as it must beside a registry of an earlier release.
func (h *host) publishDefinition(ctx context.Context, f spec.Function) {
	schemas, err := json.Marshal(spec.SchemasOf(f), json.Deterministic(true))
	if err == nil {
		_, err = spec.DecodeDefinition(f.Name, schemas)
	}
	if err != nil {
		h.log.Warn("the ingress cannot accept webhooks, events or asynchronous requests for this function", "cause", err)
		return
	}
	request, logged := custom.Define{Schemas: schemas, Starting: true}, ""
	for failures := 0; ; {
		pause := custom.DefineInterval
		switch err := h.define(ctx, request); {
		case err == nil:
			request.Starting, failures, logged = false, 0, ""
		case errors.Is(err, errNotPermitted):
			h.log.Debug("the ingress lacks this function's schemas", "cause", err)
		default:
			pause, failures = backoff.After(failures, 100*time.Millisecond, pause), failures+1
			if e, isReply := errors.AsType[*wire.Error](err); isReply && pause >= custom.DefineInterval && e.Message != logged {
				logged = e.Message
				h.log.Warn("the ingress lacks this function's schemas", "cause", logged)
			}
		}
		if !ctxtime.Sleep(ctx, pause) {
			return
		}
	}
}

func (h *host) define(ctx context.Context, request custom.Define) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	subject := custom.ServiceSubject("define", h.def.Name)
	if request.Starting && !h.bus.Account().Permits(ctx, subject) { // the server would log each violation
		return errNotPermitted
	}
	return h.bus.Ask(ctx, subject, request, nil)
}
