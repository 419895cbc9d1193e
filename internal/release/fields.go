package release

import (
	"cmp"
	"fmt"
	"reflect"
	"strconv"
	"strings"
)

// levelTag is the struct tag with which a request's field names its level, as in `muster_level:"5"`. The
// field's zero value must mean what released replicas do, and must be omitted from its JSON.
const levelTag = "muster_level"

func levelOf(field reflect.StructField) int {
	text, isTagged := field.Tag.Lookup(levelTag)
	if !isTagged {
		return 0
	}

	level, err := strconv.Atoi(text)
	if err != nil {
		panic(fmt.Sprintf("the tag %s of field %s is not a number", levelTag, field.Name))
	}
	return level
}

// HighestField returns the highest level that a field within t names, or 0.
func HighestField(t reflect.Type) int { return highestField(t, map[reflect.Type]bool{}) }

func highestField(t reflect.Type, seen map[reflect.Type]bool) (level int) {
	if seen[t] {
		return 0
	}
	seen[t] = true

	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return highestField(t.Elem(), seen)
	case reflect.Struct:
		for i := range t.NumField() {
			field := t.Field(i)
			level = max(level, levelOf(field), highestField(field.Type, seen))
		}
		return level
	default:
		return 0
	}
}

// RequireFields is like [Gate.Require] for each field that is set within a decoded request.
func (g *Gate) RequireFields(v reflect.Value) error {
	switch v.Kind() {
	case reflect.Pointer:
		return g.RequireFields(v.Elem())
	case reflect.Slice, reflect.Array, reflect.Map:
		for _, element := range v.Seq2() {
			if err := g.RequireFields(element); err != nil {
				return err
			}
		}
		return nil
	case reflect.Struct:
		return g.requireStruct(v)
	default:
		return nil
	}
}

func (g *Gate) requireStruct(v reflect.Value) error {
	for i := range v.NumField() {
		field, value := v.Type().Field(i), v.Field(i)
		if value.IsZero() {
			continue
		}

		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if err := g.Require(levelOf(field), "the field "+cmp.Or(name, field.Name)); err != nil {
			return err
		}
		if err := g.RequireFields(value); err != nil {
			return err
		}
	}
	return nil
}
