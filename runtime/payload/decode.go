package payload

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding"
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// Max is the maximum size of a request body in bytes.
const Max = 256 << 10

// strict holds the decoder options, so that they are not allocated for every request.
var strict = json.JoinOptions(json.RejectUnknownMembers(true))

var byteOrderMark = []byte("\xEF\xBB\xBF")

// Decode strictly decodes a JSON request body into the value that into points to. It rejects
// unknown and duplicate fields, field names in the wrong case, wrong types, data after the object,
// invalid UTF-8, and empty strings in optional fields that lack the struct tag [emptyTag] (such a
// string usually comes from an unset shell variable). An empty body is treated as {}, and null as
// an omitted field.
//
// The error is a [*wire.Error] with code InvalidRequest. Its "field" detail holds the path of the
// offending field, such as agents.a.state or ports[0].port.
func Decode(body []byte, into any) error {
	if bytes.HasPrefix(body, byteOrderMark) {
		return wire.Invalid("", "the body begins with a UTF-8 byte order mark; remove it")
	}
	text := body
	body = bytes.TrimLeft(body, whitespace)
	if len(body) == 0 {
		return nil
	}
	if body[0] != '{' {
		return wire.Invalid("", "%s%s", notObjectMessage(body), positionSuffix(text, len(text)-len(body)))
	}
	bodyType := reflect.TypeOf(into).Elem()
	if err := unmarshal(body, into, bodyType); err != nil {
		return Explain(err, text, len(text)-len(body), bodyType)
	}
	if p := findEmptyString(body, bodyType); p != "" {
		field := dottedPath(p, bodyType)
		return wire.Invalid(field, "field %s is empty; give it a value or omit it", Printable(field))
	}
	return nil
}

// Explain converts an error from decoding text into an InvalidRequest error. The message quotes
// field names, but no values. The decoder was given text without its first skipped bytes, which are
// whitespace. bodyType is the type that text was decoded into.
func Explain(err error, text []byte, skipped int, bodyType reflect.Type) *wire.Error {
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		field := dottedPath(e.JSONPointer, bodyType)
		if errors.Is(e, jsontext.ErrDuplicateName) {
			return wire.Invalid(field, "field %s appears twice%s", Printable(field), positionSuffix(text, skipped+int(e.ByteOffset)))
		}
		syntaxErr := newSyntaxError(text, e, skipped)
		where := "byte " + strconv.Itoa(syntaxErr.offset)
		if HasLines(text) { // give a line and column instead
			where = formatPosition(text, syntaxErr.offset)
		}
		return wire.Invalid(field, "the body is not valid JSON, at %s: %v", where, syntaxErr)
	}
	e, ok := errors.AsType[*json.SemanticError](err)
	if !ok {
		return wire.Invalid("", "the body cannot be decoded")
	}
	field := dottedPath(e.JSONPointer, bodyType)
	if errors.Is(e, json.ErrUnknownName) {
		return wire.Invalid(field, "unknown field %s%s; valid fields: %s", Printable(field), positionSuffix(text, skipped+int(e.ByteOffset)), allowedFields(e.JSONPointer.Parent(), bodyType))
	}
	return wire.Invalid(field, "field %s must be %s%s", Printable(field), describeType(e.GoType), positionSuffix(text, skipped+int(e.ByteOffset)))
}

// allowedFields lists the JSON field names of the object at p, for an error message.
func allowedFields(p jsontext.Pointer, bodyType reflect.Type) string {
	t := typeAt(p, bodyType)
	if t == nil || t.Kind() != reflect.Struct {
		return "none"
	}
	var names []string
	for i := range t.NumField() {
		if name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ","); name != "" && name != "-" {
			names = append(names, name)
		}
	}
	return cmp.Or(strings.Join(names, ", "), "none")
}

// typeAt returns the type of the value at p within a value of type t, or nil if p does not exist in
// t.
func typeAt(p jsontext.Pointer, t reflect.Type) reflect.Type {
	for token := range p.Tokens() {
		t = childType(t, token)
	}
	return deref(t)
}

// childType returns the type of the field or element of t that a JSON pointer token selects, or nil
// if there is none.
func childType(t reflect.Type, token string) reflect.Type {
	t = deref(t)
	if t == nil {
		return nil
	}
	switch t.Kind() {
	case reflect.Map, reflect.Slice, reflect.Array:
		return t.Elem()
	}
	if f, ok := fieldByJSONName(t, token); ok {
		return f.Type
	}
	return nil
}

// fieldByJSONName returns the field of struct type t that has the given JSON name.
func fieldByJSONName(t reflect.Type, name string) (reflect.StructField, bool) {
	for i := 0; t.Kind() == reflect.Struct && i < t.NumField(); i++ {
		if jsonName, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ","); jsonName == name {
			return t.Field(i), true
		}
	}
	return reflect.StructField{}, false
}

func deref(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

// dottedPath formats a JSON pointer into a value of type t as a readable path, such as
// agents.a.state or ports[0].port.
func dottedPath(p jsontext.Pointer, t reflect.Type) string {
	var b strings.Builder
	for token := range p.Tokens() {
		if k := deref(t); k != nil && k.Kind() == reflect.Slice {
			b.WriteString("[" + token + "]")
		} else {
			if b.Len() > 0 {
				b.WriteByte('.')
			}
			b.WriteString(token)
		}
		t = childType(t, token)
		if b.Len() > MaxField {
			return strings.ToValidUTF8(b.String()[:MaxField], "") + "…"
		}
	}
	return strings.ToValidUTF8(b.String(), "\uFFFD")
}

// MaxField is the length in bytes at which a field path in an error is truncated. No valid request
// has a longer path.
const MaxField = 200

// Printable formats a field path for an error message. It quotes the path if it is empty or
// contains anything other than ASCII letters, digits and the characters _-.[]
func Printable(field string) string {
	if field == "" {
		return `""`
	}
	for _, c := range field {
		if (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && !strings.ContainsRune("_-.[]", c) {
			return strconv.QuoteToASCII(field)
		}
	}
	return field
}

// describeType names the JSON type that t decodes from, to complete the phrase "must be ...". A
// type can supply its own description with a JSONKind method.
func describeType(t reflect.Type) string {
	t = deref(t)
	if t == nil {
		return "of another type"
	}
	if custom, ok := reflect.Zero(t).Interface().(interface{ JSONKind() string }); ok {
		return custom.JSONKind()
	}
	if t == reflect.TypeFor[time.Time]() {
		return "an RFC 3339 time, such as 2030-01-31T12:00:00Z"
	} else if t == reflect.TypeFor[big.Int]() {
		return "an integer"
	} else if (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && t.Elem() == reflect.TypeFor[byte]() && t.PkgPath() == "" {
		return "a string in base64"
	} else if p := reflect.PointerTo(t); p.Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) && t.Kind() != reflect.String {
		return "a string that is a valid " + t.Name()
	}
	switch t.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Int8, reflect.Int16, reflect.Int32:
		return fmt.Sprintf("an integer from %d to %d", int64(-1)<<(t.Bits()-1), int64(1)<<(t.Bits()-1)-1)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32:
		return fmt.Sprintf("an unsigned integer up to %d", uint64(1)<<t.Bits()-1)
	case reflect.Int, reflect.Int64:
		return "an integer"
	case reflect.Uint, reflect.Uint64:
		return "an unsigned integer"
	case reflect.Float32, reflect.Float64:
		return "a number"
	case reflect.Slice, reflect.Array:
		return "an array"
	case reflect.Map, reflect.Struct:
		return "an object"
	}
	return "of another type"
}

// Digest returns a hash of a decoded request body. The hash does not depend on the whitespace or
// field order of the original JSON.
func Digest(body any) (string, error) {
	b, err := json.Marshal(body, json.Deterministic(true))
	if err != nil {
		return "", fmt.Errorf("encode request for its digest: %w", err)
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:16]), nil
}
