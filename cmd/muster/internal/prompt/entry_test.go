package prompt

import (
	"strings"
	"testing"
)

func TestEntry(t *testing.T) {
	paste := func(text string) string { return pasteStart + text + pasteEnd }
	const open = "(not ended)"
	for _, c := range []struct{ keys, value, err string }{
		{keys: "pä ss\t\r", value: "pä ss\t"},
		{keys: "pass\r\n\r", value: "pass"},
		{keys: "pass\x04", value: "pass"},
		{keys: "wrong\x15\x7fpasä\x7fs\r", value: "pass"},
		{keys: "pass", value: open},
		{keys: "a\r\rb\r", value: open},
		{keys: "a\r\rb\r\x04", value: "a\n\nb\n"},
		{keys: "a\r\nb\x04", value: "a\nb"},
		{keys: "-----BEGIN KEY-----\r", value: open},
		{keys: `-----BEGIN KEY-----\nabc\n-----END KEY-----` + "\r", value: `-----BEGIN KEY-----\nabc\n-----END KEY-----`},
		{keys: paste("a\r"), value: open},
		{keys: paste("pass\r") + "\r", value: "pass"},
		{keys: paste("a\rb\r") + "\r", value: "a\nb\n"},
		{keys: paste("a\r\nb") + "\r", value: "a\nb"},
		{keys: paste(strings.Repeat("x", 50)) + "\r", value: strings.Repeat("x", 50)},
		{keys: strings.Repeat("x", 51) + "\r", err: "more than 50 bytes"},
		{keys: "pas\x1b[Ds\r", err: "control character"},
		{keys: "a\x04b", err: "control character"},
		{keys: pasteStart + "a\x03b\r", err: "interrupted"},
	} {
		e := entry{limit: 50}
		for i := range len(c.keys) { // a read may end anywhere
			e.add([]byte{c.keys[i]})
		}
		value, err := e.result()
		if !e.ended {
			value = []byte(open)
		}
		if string(value) != c.value || (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%q: %q, %v; want %q, %q", c.keys, value, err, c.value, c.err)
		}
	}
}
