package discover

import (
	"fmt"
	"math/big"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/invopop/jsonschema"

	"muster/cmd/muster/screen"
)

// This file builds Go types from JSON Schemas, because flags and tables are derived from Go types.

// plainWord matches the field names and enum values that are safe in a struct tag and a flag.
var plainWord = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,63}$`)

const maxDepth = 16

var anyJSON = reflect.TypeFor[jsontext.Value]()

func typeOf(s *jsonschema.Schema, depth int) reflect.Type {
	if s == nil || depth > maxDepth {
		return anyJSON
	}
	switch s.Type {
	case "string":
		if s.Format == "date-time" {
			return reflect.TypeFor[time.Time]()
		}
		return reflect.TypeFor[string]()
	case "boolean":
		return reflect.TypeFor[bool]()
	case "integer":
		return reflect.TypeFor[big.Int]() // the function checks the range
	case "number":
		return reflect.TypeFor[float64]()
	case "array":
		return reflect.SliceOf(typeOf(s.Items, depth+1))
	case "object":
		if s.Properties != nil {
			return objectType(s, depth)
		}
		element := s.AdditionalProperties
		for _, pattern := range s.PatternProperties { // a map with numbers as keys has one
			element = pattern
		}
		return reflect.MapOf(reflect.TypeFor[string](), typeOf(element, depth+1))
	}
	return anyJSON
}

// objectType returns a struct type with the schema's properties. A property whose name could not be
// a flag can only be given in a file.
func objectType(s *jsonschema.Schema, depth int) reflect.Type {
	var fields []reflect.StructField
	hasOthers := false
	for p := s.Properties.Oldest(); p != nil; p = p.Next() {
		if p.Value == nil || !plainWord.MatchString(p.Key) {
			hasOthers = true
			continue
		}
		name := p.Key
		if !slices.Contains(s.Required, name) {
			name += ",omitzero"
		}
		tag := fmt.Sprintf("json:%q", name)
		if p.Value.Type == "string" && p.Value.MinLength == nil {
			tag += ` empty:"allowed"`
		}
		var choices []string
		for _, value := range p.Value.Enum {
			if text, _ := value.(string); plainWord.MatchString(text) {
				choices = append(choices, "enum="+text)
			}
		}
		tag += fmt.Sprintf(" jsonschema:%q", strings.Join(choices, ","))
		fields = append(fields, reflect.StructField{Name: fmt.Sprint("F", len(fields)), Type: typeOf(p.Value, depth+1), Tag: reflect.StructTag(tag)})
	}
	if hasOthers {
		fields = append(fields, reflect.StructField{Name: "Others", Type: anyJSON, Tag: `json:",embed"`})
	}
	return reflect.StructOf(fields)
}

// fieldHelp returns the help text for the flag of each property.
func fieldHelp(s *jsonschema.Schema) map[string]string {
	help := map[string]string{}
	for p := s.Properties.Oldest(); p != nil; p = p.Next() {
		text := fmt.Sprintf("Sets the request field %q.", p.Key)
		if p.Value != nil && p.Value.Description != "" {
			text = strings.TrimSuffix(screen.Safe(p.Value.Description), ".") + "."
		}
		if slices.Contains(s.Required, p.Key) {
			text += " Required."
		}
		help[p.Key] = text
	}
	return help
}
