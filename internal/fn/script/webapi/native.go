package webapi

import (
	"crypto"
	_ "crypto/sha1" // The three imports register the hashes in digests.
	_ "crypto/sha256"
	_ "crypto/sha512"
	"encoding/base64"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/grafana/sobek"
)

var digests = map[string]crypto.Hash{"SHA-1": crypto.SHA1, "SHA-256": crypto.SHA256, "SHA-384": crypto.SHA384, "SHA-512": crypto.SHA512}

// natives returns the functions that the JavaScript files call; each file declares their types.
// They return null for input that they refuse.
//
// Results are primitives, ArrayBuffers or plain objects, because sobek exposes other Go values by
// reflection. That includes the error inside a GoError, so failures are thrown as TypeErrors.
func natives(vm *sobek.Runtime, random io.Reader) *sobek.Object {
	object := vm.CreateObject(nil)
	define := func(name string, f func(a, b, c sobek.Value) any) {
		throwIf(object.Set(name, func(call sobek.FunctionCall) sobek.Value {
			return vm.ToValue(f(call.Argument(0), call.Argument(1), call.Argument(2)))
		}))
	}
	bytes := func(array sobek.Value) []byte {
		b, _ := array.Export().([]byte)
		return b
	}
	parts := func(u address, ok bool) any {
		if !ok {
			return nil
		}
		result := vm.CreateObject(nil)
		for name, value := range u.parts() {
			throwIf(result.Set(name, value))
		}
		return result
	}

	define("encode", func(text, _, _ sobek.Value) any { return vm.NewArrayBuffer([]byte(text.String())) })
	define("decode", func(data, fatal, _ sobek.Value) any {
		if fatal.ToBoolean() && !utf8.Valid(bytes(data)) {
			return nil
		}
		return decodeUTF8(bytes(data))
	})
	define("btoa", func(text, _, _ sobek.Value) any {
		var latin1 []byte
		for _, r := range text.String() {
			if r > 0xff {
				return nil
			}
			latin1 = append(latin1, byte(r))
		}
		return base64.StdEncoding.EncodeToString(latin1)
	})
	define("atob", func(text, _, _ sobek.Value) any {
		s, encoding := without(text.String(), " \t\n\f\r"), base64.RawStdEncoding
		if len(s)%4 == 0 {
			encoding = base64.StdEncoding
		}
		latin1, err := encoding.DecodeString(s)
		if err != nil {
			return nil
		}
		var result []byte
		for _, b := range latin1 {
			result = utf8.AppendRune(result, rune(b))
		}
		return string(result)
	})
	define("fill", func(data, _, _ sobek.Value) any {
		if _, err := io.ReadFull(random, bytes(data)); err != nil {
			panic(vm.NewTypeError("crypto: read random bytes: %v", err))
		}
		return nil
	})
	define("digest", func(name, data, _ sobek.Value) any {
		algorithm, ok := digests[strings.ToUpper(name.String())]
		if !ok {
			return nil
		}
		h := algorithm.New()
		h.Write(bytes(data))
		return vm.NewArrayBuffer(h.Sum(nil))
	})
	define("escape", func(text, _, _ sobek.Value) any {
		return strings.ReplaceAll(escape(text.String(), formSet), "%20", "+")
	})
	define("unescape", func(text, _, _ sobek.Value) any { return unescape(text.String()) })
	define("wellFormed", func(text, _, _ sobek.Value) any { return text.String() })
	define("parse", func(input, base, _ sobek.Value) any {
		if sobek.IsUndefined(base) {
			return parts(parse(input.String(), address{}))
		}
		b, baseOK := parse(base.String(), address{})
		u, ok := parse(input.String(), b)
		return parts(u, baseOK && ok)
	})
	define("change", func(href, name, value sobek.Value) any {
		u, ok := parse(href.String(), address{})
		u.set(name.String(), value.String())
		return parts(u, ok)
	})
	return object
}

// decodeUTF8 replaces invalid input as the Encoding standard does: a truncated sequence becomes
// one U+FFFD, where a conversion in Go gives one for each byte.
func decodeUTF8(b []byte) string {
	text := make([]byte, 0, len(b))
	for len(b) > 0 {
		r, n := utf8.DecodeRune(b)
		for n < len(b) && !utf8.FullRune(b[:n+1]) {
			n++
		}
		text, b = utf8.AppendRune(text, r), b[n:]
	}
	return string(text)
}

func without(s, chars string) string {
	return strings.Join(strings.FieldsFunc(s, func(r rune) bool { return strings.ContainsRune(chars, r) }), "")
}
