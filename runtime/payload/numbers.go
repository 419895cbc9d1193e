package payload

import (
	"errors"
	"reflect"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/exact"
)

// numbersTag is the struct tag for a list of strings that also accepts JSON numbers. A number is
// decoded as its literal text, so [10, "50%"] becomes ["10", "50%"]:
//
//	Steps []string `json:"steps" numbers:"as text"`
const numbersTag = "numbers"

// acceptsNumber reports whether p points to an element of a list with numbersTag, within a value of
// type t.
func acceptsNumber(p jsontext.Pointer, t reflect.Type) bool {
	parent := typeAt(p.Parent().Parent(), t)
	if parent == nil {
		return false
	}
	f, ok := fieldByJSONName(parent, p.Parent().LastToken())
	return ok && f.Tag.Get(numbersTag) != ""
}

// unmarshal decodes body into the value that into points to, whose type is t, and rejects unknown
// fields. If that fails on a number (JSON kind '0') in a list with numbersTag, it decodes again
// with a slower decoder that accepts such numbers.
func unmarshal(body []byte, into any, t reflect.Type) error {
	err := exact.Unmarshal(body, into, strict)
	if e, ok := errors.AsType[*json.SemanticError](err); !ok || e.JSONKind != '0' || !acceptsNumber(e.JSONPointer, t) {
		return err
	}
	return json.Unmarshal(body, into, strict, json.WithUnmarshalers(json.UnmarshalFromFunc(func(d *jsontext.Decoder, s *string) error {
		if d.PeekKind() != '0' {
			return errors.ErrUnsupported // selects the default decoding
		}
		number, err := d.ReadValue()
		if *s = string(number); err == nil && !acceptsNumber(d.StackPointer(), t) {
			return errors.New("not a string")
		}
		return err
	})))
}
