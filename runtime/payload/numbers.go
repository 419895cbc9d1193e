package payload

import (
	"errors"
	"reflect"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// numbersTag marks a list of strings in which a JSON number counts as the text typed:
//
//	Steps []string `json:"steps" numbers:"as text"`
const numbersTag = "numbers"

// takesNumber reports whether p points to an item of such a list in a value of type t.
func takesNumber(p jsontext.Pointer, t reflect.Type) bool {
	holder := at(p.Parent().Parent(), t)
	if holder == nil {
		return false
	}
	f, ok := member(holder, p.Parent().LastToken())
	return ok && f.Tag.Get(numbersTag) != ""
}

// unmarshal decodes strictly. Only a body that needs numbersTag pays for it, with a second pass.
func unmarshal(body []byte, into any, t reflect.Type) error {
	err := json.Unmarshal(body, into, strict)
	if e, ok := errors.AsType[*json.SemanticError](err); !ok || e.JSONKind != '0' || !takesNumber(e.JSONPointer, t) {
		return err
	}
	return json.Unmarshal(body, into, strict, json.WithUnmarshalers(json.UnmarshalFromFunc(func(d *jsontext.Decoder, s *string) error {
		if d.PeekKind() != '0' {
			return errors.ErrUnsupported // selects the default decoding
		}
		number, err := d.ReadValue()
		if *s = string(number); err == nil && !takesNumber(d.StackPointer(), t) {
			return errors.New("not a string")
		}
		return err
	})))
}
