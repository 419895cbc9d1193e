package script

import (
	"bytes"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/grafana/sobek"

	"muster/runtime/payload"
	"muster/wire"
)

// This file converts between JSON and JavaScript's values. JSON.parse would round large integers, and
// JSON.stringify would store NaN as null and a Map as {}.

// maxSafeInteger is the largest integer up to which a float64 holds all.
const maxSafeInteger = 1<<53 - 1

// Decode returns the value of JSON text. An integer that a number cannot hold becomes a bigint.
func (s *Script) Decode(text []byte) (sobek.Value, error) {
	s.decoder.Reset(bytes.NewBuffer(text))
	return s.decode(&s.decoder)
}

func (s *Script) decode(d *jsontext.Decoder) (sobek.Value, error) {
	token, err := d.ReadToken()
	if err != nil {
		return nil, err
	}
	switch token.Kind() {
	case '"':
		return s.VM.ToValue(token.String()), nil
	case 't', 'f':
		return s.VM.ToValue(token.Bool()), nil
	case '0':
		return s.number(token.String()), nil
	case '[':
		var items []any
		for d.PeekKind() != ']' {
			item, err := s.decode(d)
			if err != nil {
				return nil, err
			}
			items = append(items, item)
		}
		_, err := d.ReadToken()
		return s.VM.NewArray(items...), err
	case '{':
		return s.decodeObject(d)
	}
	return sobek.Null(), nil
}

func (s *Script) decodeObject(d *jsontext.Decoder) (sobek.Value, error) {
	object := s.VM.NewObject()
	for {
		token, err := d.ReadToken()
		if err != nil || token.Kind() == '}' {
			return object, err
		}
		name := token.String()
		value, err := s.decode(d)
		if err == nil { // unlike Set, this treats __proto__ as any other name
			err = object.DefineDataProperty(name, value, sobek.FLAG_TRUE, sobek.FLAG_TRUE, sobek.FLAG_TRUE)
		}
		if err != nil {
			return nil, err
		}
	}
}

func (s *Script) number(text string) sobek.Value {
	f, _ := strconv.ParseFloat(text, 64) // beyond its range, the result is infinite
	if math.Abs(f) > maxSafeInteger && !strings.ContainsAny(text, ".eE") {
		n, _ := new(big.Int).SetString(text, 10)
		return s.VM.ToValue(n)
	}
	return s.VM.ToValue(f)
}

// Encode returns value as JSON. It throws an EncodingError, which names what and the field, if JSON
// cannot hold the value. It must be called while the engine runs.
func (s *Script) Encode(what string, value sobek.Value) []byte {
	e := encoder{vm: s.VM, what: what}
	if !e.value(value) {
		return []byte("null")
	}
	return e.out
}

type encoder struct {
	vm   *sobek.Runtime
	what string
	path []string
	out  []byte
}

// The replica enforces the exact limits. These keep a reply within a line, and end a cycle.
const (
	maxEncoded = payload.Max + 8<<10
	maxNesting = 500
)

func (e *encoder) throw(code wire.Code, problem string) {
	failure := e.vm.NewTypeError("%s %s", e.what, problem)
	_, _ = failure.Set("name", "EncodingError"), failure.Set("code", string(code)) // a new object takes any property
	panic(failure)
}

func (e *encoder) refuse(kind string) {
	if len(e.path) == 0 {
		e.throw(wire.Internal, "is "+kind)
	}
	e.throw(wire.Internal, fmt.Sprintf("has a field %s that is %s", payload.Printable(strings.Join(e.path, ".")), kind))
}

// value appends v, and reports false if JSON omits such a value.
func (e *encoder) value(v sobek.Value) bool {
	object, isObject := v.(*sobek.Object)
	if isObject {
		if toJSON, converts := sobek.AssertFunction(object.Get("toJSON")); converts {
			var err error
			if v, err = toJSON(object); err != nil {
				panic(err)
			}
			object, isObject = v.(*sobek.Object)
		}
	}
	switch _, isSymbol := v.(*sobek.Symbol); {
	case v == nil || sobek.IsUndefined(v) || isSymbol:
		return false
	case isObject:
		if _, isFunction := sobek.AssertFunction(v); isFunction {
			return false
		}
		e.object(object)
	default:
		e.primitive(v)
	}
	if len(e.out) > maxEncoded {
		e.throw(wire.TooLarge, fmt.Sprintf("has more than %d bytes", payload.Max))
	}
	return true
}

func (e *encoder) primitive(v sobek.Value) {
	switch x := v.Export().(type) {
	case string:
		e.out, _ = jsontext.AppendQuote(e.out, x) // it replaces invalid UTF-8
		return
	case float64:
		if math.IsNaN(x) || math.IsInf(x, 0) {
			e.refuse(v.String() + ", which JSON cannot hold")
		} else if math.Abs(x) > maxSafeInteger && math.Abs(x) < 1e21 { // it would be read back as a bigint
			e.refuse("an integer that may have been rounded; use a bigint")
		}
	case int64:
		if x > maxSafeInteger || x < -maxSafeInteger {
			e.refuse("an integer that may have been rounded; use a bigint")
		}
	}
	e.out = append(e.out, v.String()...)
}

func (e *encoder) object(o *sobek.Object) {
	if len(e.path) > maxNesting {
		e.throw(wire.TooLarge, "contains itself, or is nested too deeply")
	} else if tag := o.GetSymbol(sobek.SymToStringTag); tag != nil && !sobek.IsUndefined(tag) {
		e.refuse("a " + payload.Printable(tag.String()) + ", which JSON cannot hold; use an array or a plain object")
	}
	depth := len(e.path)
	if o.ClassName() == "Array" {
		e.out = append(e.out, '[')
		for i := range o.Get("length").ToInteger() {
			if e.path = append(e.path[:depth], strconv.FormatInt(i, 10)); i > 0 {
				e.out = append(e.out, ',')
			}
			if !e.value(o.Get(e.path[depth])) {
				e.value(sobek.Null())
			}
		}
		e.out, e.path = append(e.out, ']'), e.path[:depth]
		return
	}
	e.out = append(e.out, '{')
	first := len(e.out)
	for _, name := range o.Keys() {
		start := len(e.out)
		if start > first {
			e.out = append(e.out, ',')
		}
		e.out, _ = jsontext.AppendQuote(e.out, name)
		if e.out, e.path = append(e.out, ':'), append(e.path[:depth], name); !e.value(o.Get(name)) {
			e.out = e.out[:start]
		}
	}
	e.out, e.path = append(e.out, '}'), e.path[:depth]
}
