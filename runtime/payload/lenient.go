package payload

import (
	"bytes"
	"reflect"

	"muster/internal/exact"
)

// DecodeLenient is like [Decode] for a body that was not written for its op, such as that of a webhook.
// It ignores unknown fields, and accepts null and empty strings.
func DecodeLenient(body []byte, into any) error {
	if !bytes.HasPrefix(bytes.TrimLeft(body, whitespace), []byte("{")) {
		return Decode(body, into) // accepts an empty body, and explains any other
	}
	if err := exact.Unmarshal(body, into); err != nil {
		return Explain(err, body, 0, reflect.TypeOf(into).Elem())
	}
	return nil
}
