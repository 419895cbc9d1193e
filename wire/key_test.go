package wire_test

import (
	"regexp"
	"strings"
	"testing"

	"muster/wire"
)

func TestEscapeKey(t *testing.T) {
	for key, want := range map[string]string{
		"k": "k", "a_b-C9": "a_b-C9", "10.0.0.7": "10=2E0=2E0=2E7", "::1": "=3A=3A1", "a@b.org": "a=40b=2Eorg",
		"_out": "=5Fout", "-": "=2D", "*": "=2A", "a b": "a=20b", "=41": "=3D41", "é": "=C3=A9", strings.Repeat("x", 256): strings.Repeat("x", 256),
	} {
		if got := wire.EscapeKey(key); got != want {
			t.Errorf("EscapeKey(%q) = %q, want %q", key, got, want)
		}
	}
	for _, token := range []string{"", "=41", "=2e", "a.b", "_out", "=", "=2", "%2E", "=0A", "=FF", "a@b", strings.Repeat("x", 257)} {
		if key, ok := wire.UnescapeKey(token); ok {
			t.Errorf("UnescapeKey(%q) = %q, want a refusal", token, key)
		}
	}
}

func FuzzEscapeKey(f *testing.F) {
	for _, seed := range []string{"k", "10.0.0.7", "=2E", "_x", "é>", "\x00"} {
		f.Add(seed)
	}
	safe := regexp.MustCompile(`^[A-Za-z0-9=][A-Za-z0-9=_-]*$`)
	f.Fuzz(func(t *testing.T, text string) {
		token := wire.EscapeKey(text)
		key, ok := wire.UnescapeKey(token)
		if isValid := wire.CheckKey("key", text) == nil; ok != isValid || ok && (key != text || !safe.MatchString(token)) {
			t.Errorf("%q has the token %q, which gives %q, %t", text, token, key, ok)
		}
		if key, ok := wire.UnescapeKey(text); ok && wire.EscapeKey(key) != text {
			t.Errorf("the key %q has a second token, %q", key, text)
		}
	})
}
