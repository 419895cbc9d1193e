package payload

import (
	"bytes"
	"reflect"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/invopop/jsonschema"
)

// An empty text for a member that may be left out is most often a shell variable that is not set, and to take it for a member
// that was left out would be to guess. So it is refused, unless the type says by a tag what it means, as in
//
//	After string `json:"after,omitempty" empty:"from the beginning"`
//
// The tag counts for all that is within the member, too. A member that is required is its op's to judge.
const emptyTag = "empty"

// optional tells whether a member may be left out, and not be empty.
func optional(f reflect.StructField) bool { return strings.Contains(f.Tag.Get("json"), ",omit") }

// blank finds the first empty text where none may be, in a body that was read as a value of type t; "" when there is none.
func blank(body []byte, t reflect.Type) jsontext.Pointer {
	if !bytes.Contains(body, []byte(`""`)) {
		return ""
	}
	if d := jsontext.NewDecoder(bytes.NewReader(body)); blankWithin(d, t) {
		return d.StackPointer()
	}
	return ""
}

// blankWithin reads one value, and no further than to an empty text. What it reads was read before, so that nothing fails.
func blankWithin(d *jsontext.Decoder, t reflect.Type) bool {
	t = deref(t)
	kind := d.PeekKind()
	if t == nil || kind != '{' && kind != '[' {
		_ = d.SkipValue()
		return false
	}
	_, err := d.ReadToken()
	for err == nil && more(d) {
		var token jsontext.Token
		name := ""
		if kind == '{' {
			token, err = d.ReadToken()
			name = token.String()
		}
		inner := step(t, name)
		f, named := member(t, name)
		switch {
		case named && f.Tag.Get(emptyTag) != "":
			inner = nil
		case named && optional(f) && d.PeekKind() == '"' && deref(inner).Kind() == reflect.String:
			if token, err = d.ReadToken(); err == nil && token.String() == "" {
				return true
			}
			continue
		}
		if blankWithin(d, inner) {
			return true
		}
	}
	_, _ = d.ReadToken()
	return false
}

// NoBlanks says the same in the schema s of a request of type t. It also admits numbers where [Decode] does.
func NoBlanks(s *jsonschema.Schema, t reflect.Type) {
	t = deref(t)
	switch {
	case s == nil:
	case t.Kind() == reflect.Slice:
		NoBlanks(s.Items, t.Elem())
	case t.Kind() == reflect.Map:
		NoBlanks(s.AdditionalProperties, t.Elem())
	case s.Properties != nil:
		for p := s.Properties.Oldest(); p != nil; p = p.Next() {
			f, ok := member(t, p.Key)
			switch {
			case !ok || f.Tag.Get(emptyTag) != "":
			case f.Tag.Get(numbersTag) != "":
				p.Value.Items = &jsonschema.Schema{AnyOf: []*jsonschema.Schema{{Type: "string"}, {Type: "number"}}}
			case p.Value.Type == "string" && optional(f):
				p.Value.MinLength = new(uint64(1))
			default:
				NoBlanks(p.Value, f.Type)
			}
		}
	}
}
