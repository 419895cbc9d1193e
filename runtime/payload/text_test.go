package payload

import (
	"bytes"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/textfile"
)

// utf16LE encodes s as little-endian UTF-16, as Windows does.
func utf16LE(s string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(s)) {
		b = append(b, byte(unit), byte(unit>>8))
	}
	return string(b)
}

// swapBytes converts UTF-16 text to the opposite byte order.
func swapBytes(s string) string {
	b := []byte(s)
	for i := 0; i+1 < len(b); i += 2 {
		b[i], b[i+1] = b[i+1], b[i]
	}
	return string(b)
}

func TestFromText_AcceptsCommonEncodings(t *testing.T) {
	const text = "{\n  \"state\": \"up\",\n  \"why\": \"Wärme 😀 “so”\u00a0\"\n}\n"
	for how, saved := range map[string]string{
		"in UTF-8":                   text,
		"with a byte order mark":     "\uFEFF" + text,
		"in UTF-16":                  utf16LE("\uFEFF" + text),
		"in UTF-16BE":                swapBytes(utf16LE("\uFEFF" + text)),
		"in UTF-16 without a mark":   utf16LE(text),
		"in UTF-16BE without a mark": swapBytes(utf16LE(text)),
		"with a duplicate field":     strings.Replace(text, `"why"`, `"state"`, 1), // the function rejects that later
	} {
		want := text
		if how == "with a duplicate field" {
			want = saved
		}
		if body, err := FromText([]byte(saved)); err != nil || string(body) != want {
			t.Errorf("%s: %q, %v", how, body, err)
		}
	}
	for _, line := range []string{"\r\n", "\r"} {
		saved := strings.ReplaceAll(text, "\n", line)
		if body, err := FromText([]byte(saved)); err != nil || string(body) != saved {
			t.Errorf("lines that end with %q: %q, %v", line, body, err)
		}
	}
	for _, blank := range []string{"", " \r\n", "\uFEFF", "\xff\xfe"} {
		if body, err := FromText([]byte(blank)); err != nil || len(body) > 0 {
			t.Errorf("%q: %q, %v, want an empty body", blank, body, err)
		}
	}
}

func TestFromText_LocatesAndDescribesErrors(t *testing.T) {
	for text, want := range map[string]string{
		"{\n  \"a\": 1,\n}":              "line 2, column 9: a trailing comma before the } at line 3, column 1; delete the comma",
		"{\"a\": [1, 2,]}":               "line 1, column 12: a trailing comma before the ] at line 1, column 13; delete the comma",
		"{\r\n\"a\": 1,\r\n,\"b\": 2}":   "line 3, column 1: a comma with no value before it",
		"{\"a\": 1, // the first\n}":     "line 1, column 10: a comment; JSON does not allow comments",
		"{\r/* the first */ \"a\": 1}":   "line 2, column 1: a comment; JSON does not allow comments",
		"{\"a\": 1}\n# the end":          "line 2, column 1: a comment; JSON does not allow comments",
		"{'a': 1}":                       "line 1, column 2: a single quote; JSON requires double quotes",
		"{“a”: 1}":                       "line 1, column 2: a curly quote; JSON requires straight quotes",
		"{\"ä\": “1”}":                   "line 1, column 7: a curly quote; JSON requires straight quotes",
		"{\"\"a\"\": 1}":                 "line 1, column 4: doubled quotes, as exported by spreadsheets; use one double quote on each side",
		"{\\\"a\\\": 1}":                 `line 1, column 2: a backslash outside a string; escape quotes only inside strings`,
		"{a: 1}":                         "line 1, column 2: a name without double quotes",
		"{\"a\": up}":                    "line 1, column 7: a string without double quotes, or an invalid number",
		"{\"a\": True}":                  "line 1, column 7: true, false or null with capital letters; JSON requires lowercase",
		"{\"a\": 30s}":                   "line 1, column 9: an invalid number or keyword; put strings in double quotes",
		"{\"a\": 1.}":                    "line 1, column 9: an incomplete number or keyword",
		"{\"a\" = 1}":                    "line 1, column 6: an equals sign; JSON requires a colon between a name and its value",
		"{\"a\" 1}":                      "line 1, column 6: a missing colon between a name and its value",
		"{\"a\": }":                      "line 1, column 7: a } where a value is expected",
		"{\"a\": 1\n\"b\": 2}":           "line 2, column 1: a missing comma before this",
		"{\"a\": 1; \"b\": 2}":           "line 1, column 8: a semicolon; JSON requires commas",
		"{\"a\": [1}":                    "line 1, column 9: a }, but the [ at line 1, column 7 is not closed",
		"{[1]}":                          "line 1, column 2: a [ where a name in double quotes is expected",
		"{\"a\": -1–2}":                  "line 1, column 9: an unexpected character (U+2013)",
		"{\"a\": 1 * 2}":                 "line 1, column 9: an unexpected *",
		"{\n\u00a0\u00a0\"a\": 1}":       "line 2, column 1: an invisible character (U+00A0), such as a non-breaking space; delete it",
		"{\"a\": 1}\u200b":               "line 1, column 9: an invisible character (U+200B), such as a non-breaking space; delete it",
		"{\"a\": 1\x00}":                 "line 1, column 8: a NUL byte",
		"{\"a\": \"W\xe4rme\"}":          "line 1, column 9: invalid UTF-8; save the text as UTF-8",
		"{\"a\": \"b\nc\"}":              "line 1, column 9: a line break inside a string; is the closing quote missing?",
		"{\"a\": \"b\tc\"}":              `line 1, column 9: a tab inside a string; write it as \t`,
		"{\"a\": \"b\x01c\"}":            "line 1, column 9: a control character inside a string",
		"{\"a\": \"C:\\data\"}":          `line 1, column 10: an invalid escape sequence; write a literal backslash as \\`,
		"{\"a\": \"\\ud83d\"}":           "line 1, column 8: an unpaired UTF-16 surrogate escape",
		"{\"a\": {\n\"b\": \"c":          "line 2, column 8: the text ends inside a string; the closing quote is missing",
		"{\"a\": {\n\"b\": 1}\n":         "line 3, column 1: the text ends here, but the { at line 1, column 1 is not closed",
		"{\"a\": 1}\n{\"a\": 2}":         "line 2, column 1: extra text after the end of the object; a request is a single object",
		"\n [{\"a\": 1}]":                "line 2, column 2: the body must be a JSON object; this is an array",
		"\"{}\"":                         "line 1, column 1: the body must be a JSON object; this is a string",
		"'{}'":                           "line 1, column 1: the body must be a JSON object; this begins with a single quote, which some shells do not strip",
		"// a rack\n{}":                  "line 1, column 1: the body must be a JSON object; this begins with a comment, which JSON does not allow",
		"# a rack\n{}":                   "line 1, column 1: the body must be a JSON object; this begins with a comment, which JSON does not allow",
		"<!DOCTYPE html>\n<html></html>": "line 1, column 1: the body must be a JSON object; this is a web page or XML",
		"# a rack\nagents:\n  a: up\n":   "line 1, column 1: the body must be a JSON object; this looks like YAML",
		"---\n- a\n":                     "line 1, column 1: the body must be a JSON object; this looks like YAML",
		"[rack_network_config]\na = 1\n": "line 1, column 1: the body must be a JSON object; this looks like TOML",
		"slots = [14, 15]\n":             "line 1, column 1: the body must be a JSON object; this looks like TOML",
		"```json\n{}\n```\n":             "line 1, column 1: the body must be a JSON object; this begins with a Markdown code fence",
		"\u00a0{}":                       "line 1, column 1: the body must be a JSON object; this begins with an invisible character (U+00A0)",
		"PK\x03\x04\x14":                 "line 1, column 1: the body must be a JSON object; this is a compressed file",
		"\x00\x00":                       "line 1, column 1: the body must be a JSON object; this is not UTF-8 text",
		"up":                             "line 1, column 1: the body must be a JSON object",
		"7":                              "line 1, column 1: the body must be a JSON object",
		"\xff\xfe\x00\x00{\x00\x00\x00":  "the text is in UTF-32; save it as UTF-8",
		"\xff\xfe{\x00}":                 "the text is in UTF-16 and ends in the middle of a character",
		"\xff\xfe{\x00\x3d\xd8}\x00":     "line 1, column 2: an unpaired UTF-16 surrogate",
		strings.Repeat(" ", MaxText+1):   "the text is larger than 1048576 bytes; the limit for a request is 262144",
	} {
		if body, err := FromText([]byte(text)); err == nil || err.Error() != want {
			t.Errorf("%.60q: %q\n got %v\nwant %s", text, body, err, want)
		}
	}
}

// FuzzBody checks that FromText returns either a JSON object or a short, printable error.
func FuzzBody(f *testing.F) {
	f.Add([]byte("{\n  \"agents\": {\"a\": {\"state\": \"up\"}}, // one\n}"))
	f.Add([]byte(utf16LE("\uFEFF{\"a\": [1, 2,], \"b\": '\\x'}")))
	f.Add([]byte("# rack\n[a]\nb = 1\n---\nc: d"))
	f.Fuzz(func(t *testing.T, text []byte) {
		body, err := FromText(text)
		if err == nil {
			if len(body) > 0 && (!jsontext.Value(body).IsValid(jsontext.AllowDuplicateNames(true)) || bytes.TrimLeft(body, whitespace)[0] != '{') {
				t.Fatalf("accepted an invalid body: %q", body)
			}
			return
		}
		if body != nil || len(err.Error()) > 250 {
			t.Fatalf("%q, %v", body, err)
		}
		for _, r := range err.Error() {
			if r < ' ' || r >= utf8.RuneSelf {
				t.Fatalf("not printable ASCII: %q", err)
			}
		}
		decodeErr := Decode(text, new(sample))
		if name := textfile.Encoding(text); decodeErr == nil && name == "" {
			t.Fatalf("rejected a body that Decode accepts: %v", err)
		}
	})
}
