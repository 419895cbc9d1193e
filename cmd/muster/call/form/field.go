// Package form converts the values of command-line flags to JSON, guided by the Go type that will
// decode the JSON. Start with [Members], which lists the fields that need flags, and then [Value].
//
// The package checks only syntax. The server validates the values.
package form

import (
	"encoding"
	"math/big"
	"reflect"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// Member describes a field of a JSON object, as declared by a Go struct field and its tags.
type Member struct {
	Name     string       // the JSON name
	Type     reflect.Type // with pointers removed
	Required bool         // the json tag has neither omitempty nor omitzero
	Blank    bool         // a string field that may be "", as marked by the "empty" tag
	Choices  []string     // the allowed values, if the field is an enum
}

// Members returns the fields of struct type t that have a name in their json tag, in declaration
// order, including those of embedded structs. It returns nil if t is nil or not a struct.
func Members(t reflect.Type) (all []Member) {
	if t = Bare(t); t == nil || t.Kind() != reflect.Struct {
		return nil
	}
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case name == "" && f.Anonymous:
			all = append(all, Members(f.Type)...)
		case name != "" && name != "-":
			m := Member{Name: name, Type: Bare(f.Type), Required: !strings.Contains(options, "omit")}
			m.Blank = f.Tag.Get("empty") != "" && m.Type.Kind() == reflect.String
			for option := range strings.SplitSeq(f.Tag.Get("jsonschema"), ",") {
				if choice, ok := strings.CutPrefix(option, "enum="); ok {
					m.Choices = append(m.Choices, choice)
				}
			}
			all = append(all, m)
		}
	}
	return all
}

// Within returns the element type if t is a map or slice type. If t is a struct, it returns the
// type of the field whose JSON name is name. The result has its pointers removed, and is nil if
// there is no such type.
func Within(t reflect.Type, name string) reflect.Type {
	if t = Bare(t); t != nil && (t.Kind() == reflect.Map || t.Kind() == reflect.Slice) {
		return Bare(t.Elem())
	}
	for _, m := range Members(t) {
		if m.Name == name {
			return m.Type
		}
	}
	return nil
}

// Bare returns t with all levels of pointers removed. t may be nil.
func Bare(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

// syntax is the way in which a value of some Go type is written on the command line.
type syntax int

const (
	stringSyntax syntax = iota + 1 // any text
	numberSyntax                   // 12
	boolSyntax                     // true
	listSyntax                     // a,b
	mapSyntax                      // k=v,l=w
	structSyntax                   // like a map, or the shorthand a:b (see shorthandFields)
	anySyntax                      // any JSON value, @FILE, or else text
	jsonSyntax                     // only JSON text, or @FILE to read the JSON from a file
)

// syntaxOf returns the command-line syntax for values of type t.
func syntaxOf(t reflect.Type) syntax {
	switch v := reflect.New(t).Interface(); v.(type) {
	case *big.Int:
		return numberSyntax
	case *jsontext.Value:
		return anySyntax
	case encoding.TextUnmarshaler:
		return stringSyntax
	case json.Unmarshaler, json.UnmarshalerFrom:
		// The type has its own decoder. Treat it as a string if its zero value encodes as a string.
		if zero, err := json.Marshal(v); err == nil && jsontext.Value(zero).Kind() == '"' {
			return stringSyntax
		}
		if t.Kind() != reflect.Slice || t.Elem().Kind() == reflect.Uint8 {
			return jsonSyntax
		}
	}
	switch k := t.Kind(); {
	case k == reflect.String:
		return stringSyntax
	case k == reflect.Bool:
		return boolSyntax
	case k >= reflect.Int && k <= reflect.Float64:
		return numberSyntax
	case k == reflect.Slice:
		return listSyntax
	case k == reflect.Map:
		return mapSyntax
	case k == reflect.Struct:
		return structSyntax
	}
	return jsonSyntax
}

// shorthandFields returns the fields of struct type t whose values can be given without field
// names, separated by colons, as in PART_NUMBER:SERIAL_NUMBER. These are the required fields,
// provided that all of them are strings. If no field is required, it is the first field, provided
// that it is an enum. In all other cases t has no shorthand, and the result is empty.
func shorthandFields(t reflect.Type) []Member {
	required := slices.DeleteFunc(Members(t), func(m Member) bool { return !m.Required })
	if all := Members(t); len(required) == 0 && len(all) > 0 && len(all[0].Choices) > 0 {
		// For example, in a map of such structs, web=up means web.state=up.
		return all[:1]
	}
	if slices.ContainsFunc(required, func(m Member) bool { return syntaxOf(m.Type) != stringSyntax }) {
		return nil
	}
	return required
}

// Switch returns the JSON value that the field's flag sets if the flag takes no argument: true for
// a bool, and {} for an empty struct. It returns "" if the flag needs an argument.
func (m Member) Switch() string {
	switch s := syntaxOf(m.Type); {
	case s == boolSyntax:
		return "true"
	case s == structSyntax && m.Type.NumField() == 0:
		return "{}"
	}
	return ""
}

// Placeholder returns the text that help shows for the flag's argument, such as "N" or
// "NAME=VALUE,...".
func (m Member) Placeholder() string {
	if len(m.Choices) > 0 {
		return strings.Join(m.Choices, "|")
	}
	switch syntaxOf(m.Type) {
	case stringSyntax, boolSyntax:
		return strings.ToUpper(m.Name)
	case numberSyntax:
		return "N"
	case listSyntax:
		return Member{Name: strings.TrimSuffix(m.Name, "s"), Type: Within(m.Type, "")}.Placeholder() + ",..."
	case mapSyntax:
		return "NAME=" + Member{Name: "value", Type: Within(m.Type, "")}.Placeholder() + ",..."
	case structSyntax:
		if parts := shorthandFields(m.Type); len(parts) > 0 {
			return strings.ToUpper(strings.Join(fieldNames(parts), ":"))
		}
	case anySyntax:
		return "TEXT|JSON|@FILE"
	case jsonSyntax:
	}
	return "JSON|@FILE"
}

// Sample returns an argument for the flag to use in a generated example.
func (m Member) Sample() string {
	switch s := syntaxOf(m.Type); {
	case len(m.Choices) > 0:
		return m.Choices[0]
	case s == numberSyntax:
		return "1"
	case s == stringSyntax:
		return strings.ToUpper(m.Name)
	}
	return "@" + m.Name + ".json"
}

func fieldNames(fields []Member) (all []string) {
	for _, m := range fields {
		all = append(all, m.Name)
	}
	return all
}
