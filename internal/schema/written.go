package schema

import (
	"bytes"
	stdjson "encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp/syntax"
	"slices"

	"github.com/invopop/jsonschema"
)

// This file handles schemas that are given as JSON, and so have no Go type.

// Written is the text of a schema for JSON objects. The zero value allows any object.
type Written []byte

// Parse returns a new copy of the schema. If isOpen, its objects allow unknown fields.
func (w Written) Parse(isOpen bool) (*jsonschema.Schema, error) {
	s := &jsonschema.Schema{}
	if len(w) > 0 {
		if err := stdjson.Unmarshal(w, s); err != nil { // the library's types are made for this decoder
			if e, ok := errors.AsType[*stdjson.UnmarshalTypeError](err); ok && e.Field != "" {
				return nil, fmt.Errorf("the schema keyword %s cannot be a JSON %s; for a choice of types, use anyOf", e.Field, e.Value)
			}
			return nil, errors.New("it is not a JSON Schema")
		}
	}
	if s.Type != "" && s.Type != "object" || len(w) > 0 && w[0] != '{' {
		return nil, errors.New(`the schema must have the type "object"`)
	}
	s.Type, s.ID = "object", ""
	var err error
	walk(s, func(s *jsonschema.Schema) {
		if !hasName(s.Type) {
			err = fmt.Errorf("the schema has the unknown type %.40q", s.Type)
		}
	})
	if isOpen {
		open(s)
	}
	return s, err
}

// open allows unknown fields, except below "not", where that would allow less.
func open(root *jsonschema.Schema) {
	negated := map[*jsonschema.Schema]bool{}
	walk(root, func(s *jsonschema.Schema) {
		if !negated[s] {
			walk(s.Not, func(inner *jsonschema.Schema) { negated[inner] = true })
			if isFalse(s.AdditionalProperties) {
				s.AdditionalProperties = nil
			}
		}
	})
}

// MaxPatternSize is the largest [PatternSize] of a schema that a node compiles for a function.
const MaxPatternSize = 3000

// PatternSize estimates the instructions of all patterns in s without compiling them. Their memory, and their
// time for each byte of a value, grow with it, and a short pattern can have millions.
func PatternSize(s *jsonschema.Schema) (total int) {
	var size func(*syntax.Regexp) int
	size = func(re *syntax.Regexp) int {
		n := 1
		if re.Op == syntax.OpLiteral {
			n = len(re.Rune)
		}
		for _, sub := range re.Sub {
			n += size(sub)
		}
		if re.Op == syntax.OpRepeat { // the parser limits the product of nested repeats to 1,000
			n *= max(re.Min, re.Max, 1)
		}
		return n
	}
	walk(s, func(s *jsonschema.Schema) {
		for _, pattern := range append(slices.Collect(maps.Keys(s.PatternProperties)), s.Pattern) {
			if re, err := syntax.Parse(pattern, syntax.Perl); err == nil && pattern != "" { // Enforce reports the error
				total += size(re)
			}
		}
	})
	return total
}

func hasName(typeName string) bool {
	switch typeName {
	case "", "object", "array", "string", "number", "integer", "boolean", "null":
		return true
	}
	return false
}

func isFalse(s *jsonschema.Schema) bool {
	if s == nil || s.Type != "" {
		return false
	}
	text, err := stdjson.Marshal(s)
	return err == nil && bytes.Equal(text, []byte("false"))
}

// walk calls f for s, and then for each schema within it.
func walk(s *jsonschema.Schema, f func(*jsonschema.Schema)) {
	if s == nil {
		return
	}
	f(s)
	for p := s.Properties.Oldest(); p != nil; p = p.Next() {
		walk(p.Value, f)
	}
	for _, element := range s.PatternProperties {
		walk(element, f)
	}
	for _, list := range [][]*jsonschema.Schema{{s.Items, s.AdditionalProperties, s.Not}, s.AllOf, s.AnyOf, s.OneOf} {
		for _, part := range list {
			walk(part, f)
		}
	}
}

// Enforce returns the rules of a schema from [Written.Parse]. It fails if a keyword cannot be enforced.
func Enforce(s *jsonschema.Schema) (*Rules, error) {
	var c compiler
	c.root, c.hasKeywords = c.compile(s), true
	return &c.Rules, errors.Join(c.errs...)
}

// TypesOf returns rules that check only the types of the values that s describes. A stored record must
// have those, but may break a bound that was added later.
func TypesOf(s *jsonschema.Schema) *Rules { return FromPublished(onlyTypes(s)) }

func onlyTypes(s *jsonschema.Schema) *jsonschema.Schema {
	if s == nil {
		return nil
	}
	s = withoutNull(s)
	types := &jsonschema.Schema{Type: s.Type, Items: onlyTypes(s.Items), AdditionalProperties: onlyTypes(s.AdditionalProperties), Properties: jsonschema.NewProperties()}
	for p := s.Properties.Oldest(); p != nil; p = p.Next() {
		types.Properties.Set(p.Key, onlyTypes(p.Value))
	}
	if len(s.PatternProperties) > 0 {
		types.AdditionalProperties = nil
	}
	return types
}
