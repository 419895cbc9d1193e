package trigger

import (
	"maps"
	"time"

	"muster/runtime/spec"
	"muster/wire"
)

// decodeRequest converts a trigger to the request that a handler expects. The request id is derived
// from the event's source and id, so that a redelivered trigger is not applied twice. A valid
// traceparent attribute in the event overrides the message's traceparent header.
func decodeRequest(subject string, header map[string][]string, data []byte) (*spec.Inbound, error) {
	e, err := DecodeEvent(header, data)
	if err != nil {
		return nil, err
	}
	body, err := eventBody(e)
	if err != nil {
		return nil, err
	}
	// padToPosition prefixes body with whitespace, so that line numbers in errors refer to data.
	in := &spec.Inbound{Subject: subject, Data: padToPosition(data, body), Arrived: time.Now(), Header: map[string][]string{}, Cause: e.ID(), Trigger: true}
	in.By = wire.ByTrigger + e.Source() // the author that is recorded for any change
	in.RequestID = wire.TriggerID(e.Source(), e.ID())
	// CanonicalHeaders modifies its argument. Clone first, because a trigger that fails is
	// dead-lettered with its original headers.
	sent := spec.CanonicalHeaders(maps.Clone(header))
	for _, name := range []string{wire.HeaderTimeout, wire.HeaderAPIVersion, wire.HeaderTraceparent, wire.HeaderExpires, wire.HeaderHops} {
		if v, ok := sent[name]; ok {
			in.Header[name] = v
		}
	}
	if trace, ok := e.Extensions()[wire.HeaderTraceparent].(string); ok && spec.TraceOf([]string{trace}) != "" {
		in.Header[wire.HeaderTraceparent] = []string{trace}
	}
	return in, nil
}
