package payload

import (
	"bytes"
	"reflect"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/invopop/jsonschema"
)

// emptyTag is the struct tag that permits empty strings in an optional field of a request.
//
// By default [Decode] rejects "" for an optional field. An empty string there usually comes from an
// unset shell variable, so treating it as an omitted field would hide a mistake. A field opts out
// with a tag that documents what "" means:
//
//	After string `json:"after,omitempty" empty:"from the beginning"`
//
// The tag also covers everything nested in the field. Required fields are not checked here; the
// request's handler validates them.
const emptyTag = "empty"

// isOptional reports whether f is tagged omitempty or omitzero.
func isOptional(f reflect.StructField) bool { return strings.Contains(f.Tag.Get("json"), ",omit") }

// findEmptyString returns the JSON pointer of the first disallowed empty string in body, or "" if
// there is none. body must already have been decoded successfully into a value of type t.
func findEmptyString(body []byte, t reflect.Type) jsontext.Pointer {
	if !bytes.Contains(body, []byte(`""`)) {
		return ""
	}
	if d := jsontext.NewDecoder(bytes.NewReader(body)); seekEmptyString(d, t) {
		return d.StackPointer()
	}
	return ""
}

// seekEmptyString reads one JSON value of type t from d. If it finds a disallowed empty string, it
// stops there and returns true. A nil t skips the value. Read errors can be ignored, because the
// input has been decoded successfully before.
func seekEmptyString(d *jsontext.Decoder, t reflect.Type) bool {
	t = deref(t)
	kind := d.PeekKind()
	if t == nil || kind != '{' && kind != '[' {
		_ = d.SkipValue()
		return false
	}
	_, err := d.ReadToken()
	for err == nil && hasMore(d) {
		var token jsontext.Token
		name := ""
		if kind == '{' {
			token, err = d.ReadToken()
			name = token.String()
		}
		inner := childType(t, name) // the type of the field or element
		f, isField := fieldByJSONName(t, name)
		switch {
		case isField && f.Tag.Get(emptyTag) != "":
			inner = nil // skip the field
		case isField && isOptional(f) && d.PeekKind() == '"' && deref(inner).Kind() == reflect.String:
			if token, err = d.ReadToken(); err == nil && token.String() == "" {
				return true
			}
			continue
		}
		if seekEmptyString(d, inner) {
			return true
		}
	}
	_, _ = d.ReadToken()
	return false
}

// AdjustSchema adjusts s, the JSON schema of request type t, to match [Decode]. It sets minLength to 1
// on optional strings that must not be empty, and allows numbers in string lists that have the
// struct tag numbersTag, for which Decode converts numbers to text.
func AdjustSchema(s *jsonschema.Schema, t reflect.Type) {
	t = deref(t)
	switch {
	case s == nil:
	case t.Kind() == reflect.Slice:
		AdjustSchema(s.Items, t.Elem())
	case t.Kind() == reflect.Map:
		AdjustSchema(s.AdditionalProperties, t.Elem())
	case s.Properties != nil:
		for p := s.Properties.Oldest(); p != nil; p = p.Next() {
			f, ok := fieldByJSONName(t, p.Key)
			switch {
			case !ok || f.Tag.Get(emptyTag) != "":
			case f.Tag.Get(numbersTag) != "":
				p.Value.Items = &jsonschema.Schema{AnyOf: []*jsonschema.Schema{{Type: "string"}, {Type: "number"}}}
			case p.Value.Type == "string" && isOptional(f):
				if p.Value.MinLength == nil || *p.Value.MinLength == 0 { // keep the minimum from a tag
					p.Value.MinLength = new(uint64(1))
				}
			default:
				AdjustSchema(p.Value, f.Type)
			}
		}
	}
}
