// Package schema derives JSON Schemas from the Go types of a custom function, and enforces them.
// [Of] returns the schema to publish, and [Compile] the check for what a decoder leaves open. Both
// come from one reflection of the type, so they agree.
package schema

import (
	"cmp"
	"encoding"
	stdjson "encoding/json"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	"github.com/invopop/jsonschema"

	"muster/internal/exact"
)

// Of returns the schema of t. If isOpen, its objects allow unknown fields. Where a recursive type
// contains itself, the schema allows any value.
func Of(t reflect.Type, isOpen bool) *jsonschema.Schema {
	s := reflectType(t, isOpen)
	visit(s, t, func(s *jsonschema.Schema, t reflect.Type) {
		t = deref(t)
		switch kind := t.Kind(); {
		case encodesItself(t):
		case s.Type == "integer" && kind >= reflect.Int && kind <= reflect.Uint64:
			addRange(s, t)
		case s.Type == "number" && kind == reflect.Float32:
			s.Format = "float"
		}
	})
	return s
}

// addRange publishes the bounds of an integer type, where no tag has set any. Those of 64 bits are a
// format as in OpenAPI, because many readers of schemas would round them.
func addRange(s *jsonschema.Schema, t reflect.Type) {
	isUnsigned := t.Kind() >= reflect.Uint
	var low, high stdjson.Number
	switch bits := t.Bits(); {
	case bits == 64 && isUnsigned:
		low, s.Format = "0", "uint64"
	case bits == 64:
		s.Format = "int64"
	case isUnsigned:
		low, high = "0", stdjson.Number(strconv.FormatInt(1<<bits-1, 10))
	default:
		low, high = stdjson.Number(strconv.FormatInt(-1<<(bits-1), 10)), stdjson.Number(strconv.FormatInt(1<<(bits-1)-1, 10))
	}
	s.Minimum, s.Maximum = cmp.Or(s.Minimum, low), cmp.Or(s.Maximum, high)
}

// recursion is the comment of the schema that stands for a type within itself.
const recursion = "the type contains itself here"

// reflectType returns the library's schema of t, corrected where the library assumes the rules of
// encoding/json's first version.
func reflectType(t reflect.Type, isOpen bool) *jsonschema.Schema {
	expanded := map[reflect.Type]bool{}
	r := &jsonschema.Reflector{Anonymous: true, DoNotReference: true, AllowAdditionalProperties: isOpen}
	r.Mapper = func(t reflect.Type) *jsonschema.Schema {
		switch {
		case describesItself(t), t == reflect.TypeFor[time.Time]():
			return nil
		case encodesItself(t):
			s := &jsonschema.Schema{Type: encodedType(t)}
			if s.Type == "array" {
				s.Items = &jsonschema.Schema{} // the library applies some tags to it
			}
			return s
		case t.Kind() == reflect.Array && t.Elem() == reflect.TypeFor[byte]():
			return &jsonschema.Schema{Type: "string", ContentEncoding: "base64"}
		case expanded[t] && t.Name() != "" && IsRecursive(t):
			return &jsonschema.Schema{Comments: recursion}
		}
		expanded[t] = true
		return nil
	}
	s := r.ReflectFromType(t)
	visit(s, t, func(s *jsonschema.Schema, t reflect.Type) {
		if element := s.PatternProperties["^[0-9]+$"]; element != nil && deref(t).Kind() == reflect.Map {
			s.PatternProperties = map[string]*jsonschema.Schema{"^-?[0-9]+$": element}
		}
		if s.Properties != nil && isPlain(deref(t)) {
			flattenEmbedded(s, deref(t))
		}
	})
	return s
}

// flattenEmbedded replaces the properties for fields with the json option "embed" by their contents.
func flattenEmbedded(s *jsonschema.Schema, t reflect.Type) {
	for _, f := range fields(t) {
		if f.Tag.Get("json") != ",embed" || f.Anonymous {
			continue
		}
		inner, exists := s.Properties.Delete(f.Name)
		if !exists {
			continue
		}
		s.Required = append(slices.DeleteFunc(s.Required, func(name string) bool { return name == f.Name }), inner.Required...)
		if inner.Properties == nil { // a map or raw JSON, which takes the unknown fields
			s.AdditionalProperties = inner.AdditionalProperties
		}
		for p := inner.Properties.Oldest(); p != nil; p = p.Next() {
			s.Properties.Set(p.Key, p.Value)
		}
	}
}

// visit calls f for s, which is the schema of t, and then for the schemas of t's fields and elements.
func visit(s *jsonschema.Schema, t reflect.Type, f func(*jsonschema.Schema, reflect.Type)) {
	if s == nil || s == jsonschema.FalseSchema {
		return
	}
	s = withoutNull(s)
	f(s, t)
	switch t = deref(t); {
	case !isPlain(t):
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
		visit(s.Items, t.Elem(), f)
	case t.Kind() == reflect.Map:
		visit(s.AdditionalProperties, t.Elem(), f)
		for _, element := range s.PatternProperties {
			visit(element, t.Elem(), f)
		}
	case s.Properties != nil:
		for _, field := range fields(t) {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" {
				visit(s.Properties.Value(name), field.Type, f)
			} else if deref(field.Type).Kind() == reflect.Map {
				visit(s.AdditionalProperties, deref(field.Type).Elem(), f)
			}
		}
	}
}

// withoutNull undoes the tag jsonschema:"nullable".
func withoutNull(s *jsonschema.Schema) *jsonschema.Schema {
	if len(s.OneOf) == 2 && !slices.Contains(s.OneOf, nil) && s.OneOf[1].Type == "null" {
		return s.OneOf[0]
	}
	return s
}

// fields returns the fields of a struct. Each embedded struct is followed by its own fields.
func fields(t reflect.Type) (all []reflect.StructField) {
	for i := 0; t.Kind() == reflect.Struct && i < t.NumField(); i++ {
		f := t.Field(i)
		all = append(all, f)
		if tag := f.Tag.Get("json"); (tag == ",embed" || f.Anonymous && tag == "") && deref(f.Type) != t {
			all = append(all, fields(deref(f.Type))...)
		}
	}
	return all
}

func deref(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

// IsRecursive reports whether a value of type t can hold another one.
func IsRecursive(t reflect.Type) bool { return contains(t, t, map[reflect.Type]bool{}) }

// contains reports whether a value of type t can hold a value of type target.
func contains(t, target reflect.Type, visited map[reflect.Type]bool) bool {
	var parts []reflect.Type
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		parts = append(parts, t.Elem())
	case reflect.Struct:
		for f := range t.Fields() {
			if f.IsExported() || f.Anonymous {
				parts = append(parts, f.Type)
			}
		}
	}
	visited[t] = true
	return slices.ContainsFunc(parts, func(p reflect.Type) bool { return p == target || !visited[p] && contains(p, target, visited) })
}

// isPlain reports whether the schema of t follows from its Go fields and elements.
func isPlain(t reflect.Type) bool { return !encodesItself(t) && !describesItself(t) }

func describesItself(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[interface{ JSONSchema() *jsonschema.Schema }]()) ||
		t.Implements(reflect.TypeFor[interface{ JSONSchemaAlias() any }]())
}

func encodesItself(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return encodesJSON(p) || p.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

func encodesJSON(p reflect.Type) bool {
	return p.Implements(reflect.TypeFor[json.Marshaler]()) || p.Implements(reflect.TypeFor[json.MarshalerTo]())
}

// encodedType returns the JSON type of a Go type that encodes itself, or "" if it may be any.
func encodedType(t reflect.Type) (name string) {
	p := reflect.PointerTo(t)
	switch {
	case t == reflect.TypeFor[big.Int]():
		return "integer"
	case t == reflect.TypeFor[exact.Number]():
		return "number"
	case !encodesJSON(p):
		return "string"
	}
	defer func() { _ = recover() }() // the method may not support the zero value
	zero, _ := json.Marshal(reflect.New(t).Interface())
	switch kind := jsontext.Value(zero).Kind(); {
	case kind == '[':
		return "array"
	case kind == '{':
		return "object"
	case kind != '0' && p.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return "string"
	}
	return ""
}
