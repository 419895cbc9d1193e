package payload

import (
	"bytes"
	"fmt"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// MaxText is the size of the longest text that [FromText] takes, in bytes: a body of that length is too large in any encoding.
const MaxText = 4 * Max

// FromText is the request's body that a text holds, in whatever way editors and other programs save one: with a byte order mark,
// and in UTF-16. What is no JSON object is refused with its line and column, before anything is sent. Nothing is still {}.
func FromText(text []byte) ([]byte, error) {
	if len(text) > MaxText {
		return nil, fmt.Errorf("it has more than %d bytes; a request has at most %d", MaxText, Max)
	}
	body, err := UTF8(text)
	if err != nil {
		return nil, err
	}
	begin := len(body) - len(bytes.TrimLeft(body, blanks))
	if begin == len(body) {
		return nil, nil
	}
	if body[begin] != '{' {
		return nil, fmt.Errorf("%s: %s", place(body, begin), noObject(body[begin:]))
	}
	var whole jsontext.Value
	if e := syntactic(json.Unmarshal(body, &whole, jsontext.AllowDuplicateNames(true))); e != nil {
		f := flawOf(body, e, 0)
		return nil, fmt.Errorf("%s: %v", place(body, f.at), f)
	}
	return body, nil
}

// blanks are what JSON takes for spaces.
const blanks = " \t\r\n"

// encodings are told by how a text begins: with a mark, or with an ASCII character, as every JSON text does. Longer marks come first.
var encodings = []struct {
	name  string
	mark  string
	first func(b []byte) bool // without a mark; b has at least four bytes
	high  int                 // which of a unit's two bytes is the high one; -1 in an encoding that is not read
}{
	{"UTF-32", "\xFF\xFE\x00\x00", func(b []byte) bool { return b[0] != 0 && b[1]|b[2]|b[3] == 0 }, -1},
	{"UTF-32", "\x00\x00\xFE\xFF", func(b []byte) bool { return b[0]|b[1]|b[2] == 0 && b[3] != 0 }, -1},
	{"UTF-16", "\xFF\xFE", func(b []byte) bool { return b[0] != 0 && b[1] == 0 && b[2] != 0 && b[3] == 0 }, 1},
	{"UTF-16", "\xFE\xFF", func(b []byte) bool { return b[0] == 0 && b[1] != 0 && b[2] == 0 && b[3] != 0 }, 0},
}

// encodingOf names the encoding of a text that is not in UTF-8, as far as it can be told; "" for UTF-8.
func encodingOf(text []byte) (name string, high, mark int) {
	for _, e := range encodings {
		if bytes.HasPrefix(text, []byte(e.mark)) {
			return e.name, e.high, len(e.mark)
		}
	}
	for _, e := range encodings {
		if len(text) >= 4 && e.first(text) {
			return e.name, e.high, 0
		}
	}
	return "", 0, 0
}

// UTF8 converts a text file from UTF-16 if necessary, and removes its byte order mark.
func UTF8(text []byte) ([]byte, error) {
	name, high, mark := encodingOf(text)
	switch {
	case name == "":
		return bytes.TrimPrefix(text, byteOrderMark), nil
	case high < 0:
		return nil, fmt.Errorf("the text is in %s; save it as UTF-8", name)
	case len(text)%2 != 0:
		return nil, fmt.Errorf("the text is in %s and ends within a character", name)
	}
	text = text[mark:]
	unit := func(i int) rune { return rune(text[i+high])<<8 | rune(text[i+1-high]) }
	out := make([]byte, 0, len(text))
	for i := 0; i < len(text); i += 2 {
		r := unit(i)
		if utf16.IsSurrogate(r) {
			if i += 2; i < len(text) {
				r = utf16.DecodeRune(r, unit(i))
			}
			if i >= len(text) || r == utf8.RuneError {
				return nil, fmt.Errorf("%s: half of a character of %s", place(out, len(out)), name)
			}
		}
		out = utf8.AppendRune(out, r)
	}
	return out, nil
}

// noObject says that a text is no JSON object, and what it is instead. It does not begin with a blank.
func noObject(text []byte) string {
	const says = "the body must be a JSON object"
	if is := WhatIs(text); is != "" {
		return says + "; " + is
	}
	return says
}

// WhatIs names what a text is that does not begin as a JSON object; "" for what nobody can tell.
func WhatIs(text []byte) string {
	if name, _, _ := encodingOf(text); name != "" {
		return "this is in " + name
	}
	first, _ := utf8.DecodeRune(text)
	switch {
	case invisible(first):
		return fmt.Sprintf("this begins with an invisible character (%U)", first)
	case bytes.HasPrefix(text, []byte("<")):
		return "this is a web page or XML"
	case bytes.HasPrefix(text, []byte("PK\x03\x04")), bytes.HasPrefix(text, []byte("\x1f\x8b")):
		return "this is a compressed file"
	case bytes.HasPrefix(text, []byte("```")):
		return "this begins with the fence of a Markdown text"
	case bytes.HasPrefix(text, []byte("//")), bytes.HasPrefix(text, []byte("/*")):
		return "this begins with a comment, and JSON has none"
	case text[0] == '\'':
		return "this begins with a single quote, which some shells pass on"
	case jsontext.Value(text).IsValid():
		return map[byte]string{'[': "this is an array", '"': "this is a string"}[text[0]]
	case !utf8.Valid(text), bytes.IndexByte(text, 0) >= 0:
		return "this is no text in UTF-8"
	}
	for line := range bytes.Lines(text) {
		line = bytes.Trim(line, blanks)
		name := bytes.IndexAny(line, ":=")
		switch {
		case len(line) == 0, line[0] == '#':
		case line[0] == '{':
			return "this begins with a comment, and JSON has none"
		case line[0] == '[' && line[len(line)-1] == ']', name > 0 && line[name] == '=':
			return "this looks like TOML"
		case bytes.HasPrefix(line, []byte("---")), bytes.HasPrefix(line, []byte("- ")), name > 0 && line[0] != '"':
			return "this looks like YAML"
		default:
			return ""
		}
	}
	return ""
}
