package core

import (
	"encoding"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
)

// checkType returns an error unless T is a struct that can be encoded as a JSON object.
func checkType[T any]() error {
	t := reflect.TypeFor[T]()
	if t.Kind() != reflect.Struct {
		return fmt.Errorf("type %v must be a struct; use struct{} for no fields", t)
	}
	if err := checkFields(t, map[reflect.Type]bool{}); err != nil {
		return fmt.Errorf("type %v: %w", t, err)
	}
	var zero T
	if data, err := json.Marshal(&zero); err != nil || data[0] != '{' {
		return errors.Join(fmt.Errorf("type %v cannot be encoded as a JSON object", t), err)
	}
	return nil
}

// checkFields finds the fields that encoding the zero value would not reveal as unusable.
func checkFields(t reflect.Type, visited map[reflect.Type]bool) error {
	p := reflect.PointerTo(t)
	if visited[t] || p.Implements(reflect.TypeFor[json.Marshaler]()) || p.Implements(reflect.TypeFor[json.MarshalerTo]()) ||
		p.Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		return nil
	}
	visited[t] = true
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[time.Duration]():
		return errors.New("time.Duration has no JSON form; use a number of seconds, or a string")
	case kind == reflect.Func, kind == reflect.Chan, kind == reflect.Complex64, kind == reflect.Complex128, kind == reflect.Uintptr, kind == reflect.UnsafePointer:
		return fmt.Errorf("%v has no JSON form", t)
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Array, kind == reflect.Map:
		return checkFields(t.Elem(), visited)
	case kind != reflect.Struct:
		return nil
	}
	for field := range t.Fields() {
		var err error
		switch tag := field.Tag.Get("json"); {
		case tag == "-":
		case !field.IsExported() && !field.Anonymous:
			err = errors.New(`it would not be stored or sent; export it, or tag it json:"-"`)
		case !field.Anonymous && (tag == "" || tag[0] == ',') && tag != ",embed":
			err = fmt.Errorf(`it needs a name in a tag such as json:%q`, strings.ToLower(field.Name))
		default:
			err = checkFields(field.Type, visited)
		}
		if err != nil {
			return fmt.Errorf("field %s: %w", field.Name, err)
		}
	}
	return nil
}
