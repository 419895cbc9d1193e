package wire

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file converts the keys of custom functions to and from the tokens of subjects.

// KeyMax is the maximum length in bytes of the key of a custom function's record.
const KeyMax = 256

// CheckKey returns nil if key can be the key of a custom function's record: 1 to [KeyMax] bytes of
// UTF-8 without control characters. Otherwise it returns an [*Error] that names field.
func CheckKey(field, key string) error {
	if validKey(key) {
		return nil
	}
	return Invalid(field, "%s is not a valid key: it must be 1 to %d bytes of text without control characters", field, KeyMax)
}

func validKey(key string) bool {
	return key != "" && len(key) <= KeyMax && utf8.ValidString(key) && !strings.ContainsFunc(key, unicode.IsControl)
}

// EscapeKey returns the token that stands for key in subjects and buckets. It keeps ASCII letters and
// digits, and "-" and "_" except at the start, so a name is its own token. Any other byte becomes "="
// and two upper-case hexadecimal digits, as in "10=2E0=2E0=2E7".
func EscapeKey(key string) string {
	if ValidName(key) {
		return key
	}
	var token []byte
	for i := range len(key) {
		if c := key[i : i+1]; ValidName(c) || i > 0 && validToken(c) {
			token = append(token, c...)
		} else {
			token = fmt.Appendf(token, "=%02X", c)
		}
	}
	return string(token)
}

// UnescapeKey reverses [EscapeKey]. ok is false unless token is exactly what EscapeKey returns for a
// valid key, so that no key has two tokens.
func UnescapeKey(token string) (key string, ok bool) {
	if ValidName(token) {
		return token, true
	}
	key, err := DecodeHeader(strings.ReplaceAll(token, "=", "%"))
	if err != nil || !validKey(key) || EscapeKey(key) != token {
		return "", false
	}
	return key, true
}
