// Package exact decodes JSON without rounding its numbers. Start with [Unmarshal].
//
// In a value of type any, a number is a float64 if encoding that float64 gives the same number
// again. Otherwise it is a [Number].
package exact

import (
	"errors"
	"reflect"
	"strconv"
	"strings"
	"sync"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// Number is the text of a JSON number. It is encoded as that number, also by encoding/json.
type Number string

// MarshalJSON implements [json.Marshaler]. The zero value is 0.
func (n Number) MarshalJSON() ([]byte, error) {
	if n == "" {
		return []byte("0"), nil
	} else if v := jsontext.Value(n); v.Kind() != '0' || !v.IsValid() {
		return nil, errNotNumber
	}
	return []byte(n), nil
}

// UnmarshalJSON implements [json.Unmarshaler].
func (n *Number) UnmarshalJSON(data []byte) error {
	switch jsontext.Value(data).Kind() {
	case '0':
		*n = Number(data)
	case 'n':
		*n = ""
	default:
		return errNotNumber
	}
	return nil
}

var errNotNumber = errors.New("not a JSON number")

// JSONKind describes the type in errors about requests.
func (Number) JSONKind() string { return "a number" }

// Canonical returns a text that two numbers share exactly if they are equal, such as "15e-1" for
// 1.50. A number whose exponent does not fit in 32 bits is returned as it is.
func (n Number) Canonical() string {
	sign, digits, exponent, ok := n.split()
	switch {
	case !ok:
		return string(n)
	case digits == "":
		return "0"
	}
	return sign + digits + "e" + strconv.FormatInt(exponent, 10)
}

// split returns n as digits × 10^exponent, without leading or trailing zeros in digits.
func (n Number) split() (sign, digits string, exponent int64, ok bool) {
	mantissa, power, hasPower := strings.Cut(strings.ToLower(string(n)), "e")
	if hasPower {
		var err error
		if exponent, err = strconv.ParseInt(power, 10, 32); err != nil {
			return "", "", 0, false
		}
	}
	if rest, isNegative := strings.CutPrefix(mantissa, "-"); isNegative {
		sign, mantissa = "-", rest
	}
	whole, fraction, _ := strings.Cut(mantissa, ".")
	all := strings.TrimLeft(whole+fraction, "0")
	digits = strings.TrimRight(all, "0")
	return sign, digits, exponent + int64(len(all)-len(digits)-len(fraction)), true
}

// printsAs reports whether n is the nearest float of a size, printed with a precision. -1 selects the
// shortest form, which encoders use.
func (n Number) printsAs(bits, precision int) bool {
	f, err := strconv.ParseFloat(string(n), bits)
	return err == nil && Number(strconv.FormatFloat(f, 'e', precision, bits)).Canonical() == n.Canonical()
}

// FitsFloat reports whether a float of 32 or 64 bits holds n without losing a digit. That includes a
// float that was printed with more digits than it needs, as C's %.17g prints 0.10000000000000001.
func (n Number) FitsFloat(bits int) bool {
	if n.printsAs(bits, -1) {
		return true
	}
	_, digits, exponent, _ := n.split()
	precision := len(digits) - 1
	if !strings.ContainsAny(string(n), ".eE") { // an integer's trailing zeros are significant
		precision += int(exponent)
	}
	return digits != "" && n.printsAs(bits, precision)
}

// MayRound reports whether JSON text may have a number that a float of 32 or 64 bits does not hold.
// It is a fast test with false positives.
func MayRound(text []byte, bits int) bool {
	// These many digits always survive, unless an exponent takes the number out of range.
	safeDigits, safeExponentDigits := 15, 2
	if bits == 32 {
		safeDigits, safeExponentDigits = 6, 1
	}
	digits, limit := 0, safeDigits
	for _, c := range text {
		switch {
		case '0' <= c && c <= '9':
			if digits++; digits > limit {
				return true
			}
		case (c == 'e' || c == 'E') && digits > 0:
			digits, limit = 0, safeExponentDigits
		case c != '.' && c != '+' && c != '-':
			digits, limit = 0, safeDigits
		}
	}
	return false
}

// Unmarshal is like [json.Unmarshal], but rounds no number in a value of type any.
func Unmarshal(text []byte, into any, options ...json.Options) error {
	if holdsAny(reflect.TypeOf(into)) && MayRound(text, 64) { // keepLong slows the decoder down
		return json.Unmarshal(text, into, keepLong, json.JoinOptions(options...))
	}
	return json.Unmarshal(text, into, options...)
}

var holdsAnyByType sync.Map // reflect.Type to bool

func holdsAny(t reflect.Type) bool {
	holds, isKnown := holdsAnyByType.Load(t)
	if !isKnown {
		holds = t != nil && findAny(t, map[reflect.Type]bool{})
		holdsAnyByType.Store(t, holds)
	}
	return holds.(bool)
}

func findAny(t reflect.Type, visited map[reflect.Type]bool) bool {
	if visited[t] {
		return false
	}
	visited[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return findAny(t.Elem(), visited)
	case reflect.Struct:
		for f := range t.Fields() {
			if findAny(f.Type, visited) {
				return true
			}
		}
	}
	return t.Kind() == reflect.Interface
}

// Tree decodes any JSON text, with a [Number] for every number.
func Tree(text []byte) (tree any, err error) {
	err = json.Unmarshal(text, &tree, keepAll)
	return tree, err
}

var (
	keepAll  = numbersAs(func(n Number) any { return n })
	keepLong = numbersAs(func(n Number) any {
		if f, err := strconv.ParseFloat(string(n), 64); err == nil && n.printsAs(64, -1) {
			return f
		}
		return n
	})
)

func numbersAs(convert func(Number) any) json.Options {
	return json.WithUnmarshalers(json.UnmarshalFromFunc(func(d *jsontext.Decoder, into *any) error {
		if d.PeekKind() != '0' || *into != nil { // the caller may have put a pointer there to decode into
			return errors.ErrUnsupported // selects the default decoding
		}
		text, err := d.ReadValue()
		*into = convert(Number(text))
		return err
	}))
}
