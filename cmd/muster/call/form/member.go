// Package form makes JSON of what people type behind flags, by the Go type that will read it. Start with [Members], then [Value].
//
// It knows shapes only. Whether a value makes sense is for the function to say.
package form

import (
	"encoding"
	"reflect"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// Member is a member of a JSON object, as a field of a struct declares it.
type Member struct {
	Name     string
	Type     reflect.Type // no pointer
	Required bool
	Blank    bool     // an empty text means something
	Choices  []string // all that it may be, where that is a list
}

// Members lists those of a struct in their order; of any other type, and of nil, none.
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

// Within is the type of what a value of type t holds under a name, or as a list; nil when it is not known.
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

// Bare is a type without its pointers.
func Bare(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

// shape is how a value is typed.
type shape int

const (
	text   shape = iota + 1
	number       // 12
	truth        // true
	list         // a,b
	pairs        // k=v,l=w
	record       // pairs, or its required members with colons between them
	raw          // JSON only
)

func shapeOf(t reflect.Type) shape {
	switch v := reflect.New(t).Interface(); v.(type) {
	case encoding.TextUnmarshaler:
		return text
	case json.Unmarshaler, json.UnmarshalerFrom:
		if zero, err := json.Marshal(v); err == nil && jsontext.Value(zero).Kind() == '"' {
			return text
		}
		if t.Kind() != reflect.Slice || t.Elem().Kind() == reflect.Uint8 {
			return raw
		}
	}
	switch k := t.Kind(); {
	case k == reflect.String:
		return text
	case k == reflect.Bool:
		return truth
	case k >= reflect.Int && k <= reflect.Float64:
		return number
	case k == reflect.Slice:
		return list
	case k == reflect.Map:
		return pairs
	case k == reflect.Struct:
		return record
	}
	return raw
}

// short are the members that the short form of a record gives: the required ones, where all of them are texts.
func short(t reflect.Type) []Member {
	required := slices.DeleteFunc(Members(t), func(m Member) bool { return !m.Required })
	if all := Members(t); len(required) == 0 && len(all) > 0 && len(all[0].Choices) > 0 {
		return all[:1] // an agent's state is optional, and still its short form
	}
	if slices.ContainsFunc(required, func(m Member) bool { return shapeOf(m.Type) != text }) {
		return nil
	}
	return required
}

// Switch is what a member is set to by a flag without a value; "" for one that needs a value.
func (m Member) Switch() string {
	switch s := shapeOf(m.Type); {
	case s == truth:
		return "true"
	case s == record && m.Type.NumField() == 0:
		return "{}"
	}
	return ""
}

// Placeholder shows how a member's value is typed.
func (m Member) Placeholder() string {
	if len(m.Choices) > 0 {
		return strings.Join(m.Choices, "|")
	}
	switch shapeOf(m.Type) {
	case text, truth:
		return strings.ToUpper(m.Name)
	case number:
		return "N"
	case list:
		return Member{Name: strings.TrimSuffix(m.Name, "s"), Type: Within(m.Type, "")}.Placeholder() + ",..."
	case pairs:
		return "NAME=" + Member{Name: "value", Type: Within(m.Type, "")}.Placeholder() + ",..."
	case record:
		if parts := short(m.Type); len(parts) > 0 {
			return strings.ToUpper(strings.Join(names(parts), ":"))
		}
	case raw:
	}
	return "JSON|@FILE"
}

// Sample is a value for an example.
func (m Member) Sample() string {
	switch s := shapeOf(m.Type); {
	case len(m.Choices) > 0:
		return m.Choices[0]
	case s == number:
		return "1"
	case s == text:
		return strings.ToUpper(m.Name)
	}
	return "@" + m.Name + ".json"
}

func names(members []Member) (all []string) {
	for _, m := range members {
		all = append(all, m.Name)
	}
	return all
}
