package payload

import (
	"bytes"
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// CheckRequired returns an InvalidRequest error if a body that [Decode] has accepted as type t
// lacks a required field, at any depth. A field is required unless its json tag has omitempty or
// omitzero. Only a pointer or an interface may be null.
func CheckRequired(body []byte, t reflect.Type) error {
	if len(bytes.TrimLeft(body, whitespace)) == 0 {
		body = []byte("{}")
	}
	if p := findMissing(body, t, ""); p != "" {
		field := dottedPath(p, t)
		return wire.Invalid(field, "field %s is required", Printable(field))
	}
	return nil
}

// findMissing returns the first required field that value lacks, or "". at is the position of value.
func findMissing(value jsontext.Value, t reflect.Type, at jsontext.Pointer) jsontext.Pointer {
	if value.Kind() == 'n' && t.Kind() == reflect.Struct { // null decodes like an empty object
		value = jsontext.Value("{}")
	}
	if t = deref(t); !hasFields(t, 0) {
		return ""
	}
	var members map[string]jsontext.Value
	var items []jsontext.Value
	switch kind := value.Kind(); {
	case kind == '[' && t.Kind() != reflect.Struct && json.Unmarshal(value, &items) == nil:
		for i, item := range items {
			if p := findMissing(item, t.Elem(), at.AppendToken(strconv.Itoa(i))); p != "" {
				return p
			}
		}
	case kind != '{' || json.Unmarshal(value, &members) != nil:
	case t.Kind() == reflect.Struct:
		return findMissingField(members, t, at)
	default:
		for _, name := range slices.Sorted(maps.Keys(members)) {
			if p := findMissing(members[name], t.Elem(), at.AppendToken(name)); p != "" {
				return p
			}
		}
	}
	return ""
}

func findMissingField(members map[string]jsontext.Value, t reflect.Type, at jsontext.Pointer) (missing jsontext.Pointer) {
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		value, isPresent := members[cmp.Or(name, f.Name)]
		isNullable := f.Type.Kind() == reflect.Pointer || f.Type.Kind() == reflect.Interface
		switch {
		case name == "" && f.Anonymous && deref(f.Type).Kind() == reflect.Struct:
			missing = findMissingField(members, deref(f.Type), at)
		case name == "-", !f.IsExported(), options == "embed":
		case !isOptional(f) && (!isPresent || value.Kind() == 'n' && !isNullable):
			missing = at.AppendToken(cmp.Or(name, f.Name))
		case isPresent && value.Kind() != 'n':
			missing = findMissing(value, f.Type, at.AppendToken(cmp.Or(name, f.Name)))
		}
		if missing != "" {
			break
		}
	}
	return missing
}

// hasFields reports whether t is, or is a collection of, a struct that is decoded field by field.
// depth ends the search in a collection of itself.
func hasFields(t reflect.Type, depth int) bool {
	if p := reflect.PointerTo(t); depth > 16 || p.Implements(reflect.TypeFor[json.Unmarshaler]()) || p.Implements(reflect.TypeFor[json.UnmarshalerFrom]()) {
		return false
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Slice, reflect.Array:
		return hasFields(t.Elem(), depth+1)
	}
	return t.Kind() == reflect.Struct
}
