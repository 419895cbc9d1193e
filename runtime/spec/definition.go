package spec

import (
	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/wire"
)

// DecodeDefinition decodes the schemas of a custom function, which is not trusted. Each op of the result
// has a valid name and both schemas. The error is a [*wire.Error].
func DecodeDefinition(function string, text []byte) (*Schemas, error) {
	if len(text) > custom.MaxDefinition {
		return nil, wire.Errorf(wire.TooLarge, "the schemas of %s have %d bytes, and the limit is %d; use smaller types", function, len(text), custom.MaxDefinition).
			With("size", len(text)).With("limit", custom.MaxDefinition)
	}
	s := &Schemas{}
	if custom.DeeperThan(text, custom.MaxDepth) || json.Unmarshal(text, s) != nil || s.Function != function {
		return nil, wire.Invalid("schemas", "the schemas of %s are malformed, or nested too deeply", function)
	}
	for name, op := range s.Ops {
		if custom.CheckWord(name) != nil || op.Request == nil || op.Reply == nil {
			return nil, wire.Invalid("schemas", "the op %.40q of %s has an invalid name, or lacks a schema", name, function)
		} else if err := custom.CheckWebhookSecret(op.WebhookSecret); err != nil && op.WebhookSecret != "" {
			return nil, wire.Invalid("schemas", "%v", err)
		}
	}
	return s, nil
}
