package payload

import (
	"bytes"
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/internal/textfile"
)

// MaxText is the maximum size in bytes of the input to [FromText]. A longer input would exceed
// [Max], the size limit of a request body, whatever its encoding.
const MaxText = 4 * Max

// FromText converts the contents of a text file into a JSON request body. It accepts UTF-8 and
// UTF-16, with or without a byte order mark. If the text is not a JSON object, the error gives the
// line and column, so that a client can report the problem before it sends anything. Blank text
// yields an empty body, which means {}.
func FromText(text []byte) ([]byte, error) {
	if len(text) > MaxText {
		return nil, fmt.Errorf("the text is larger than %d bytes; the limit for a request is %d", MaxText, Max)
	}
	body, err := UTF8(text)
	if err != nil {
		return nil, err
	}
	begin := len(body) - len(bytes.TrimLeft(body, whitespace))
	if begin == len(body) {
		return nil, nil
	}
	if body[begin] != '{' {
		return nil, fmt.Errorf("%s: %s", formatPosition(body, begin), notObjectMessage(body[begin:]))
	}
	var whole jsontext.Value
	err = json.Unmarshal(body, &whole, jsontext.AllowDuplicateNames(true))
	if e, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		syntaxErr := newSyntaxError(body, e, 0)
		return nil, fmt.Errorf("%s: %v", formatPosition(body, syntaxErr.offset), syntaxErr)
	}
	return body, nil
}

// whitespace holds the characters that JSON treats as whitespace.
const whitespace = " \t\r\n"

// UTF8 returns the contents of a text file as UTF-8 without a byte order mark, converting from
// UTF-16 if necessary. It fails for UTF-32 and for malformed UTF-16.
func UTF8(text []byte) ([]byte, error) {
	out, err := textfile.Decode(text)
	if errors.Is(err, textfile.ErrSurrogate) {
		return nil, fmt.Errorf("%s: %w", formatPosition(out, len(out)), err)
	}
	return out, err
}

// notObjectMessage returns the error message for a text that is not a JSON object. text must not be
// empty or begin with whitespace.
func notObjectMessage(text []byte) string {
	const message = "the body must be a JSON object"
	if hint := GuessFormat(text); hint != "" {
		return message + "; " + hint
	}
	return message
}

// GuessFormat guesses the format of a non-empty text that does not begin like a JSON object. It returns
// a hint for an error message, such as "this looks like YAML", or "" if it has no guess.
func GuessFormat(text []byte) string {
	if name := textfile.Encoding(text); name != "" {
		return "this is in " + name
	}
	first, _ := utf8.DecodeRune(text)
	switch {
	case isInvisible(first):
		return fmt.Sprintf("this begins with an invisible character (%U)", first)
	case bytes.HasPrefix(text, []byte("<")):
		return "this is a web page or XML"
	case bytes.HasPrefix(text, []byte("PK\x03\x04")), bytes.HasPrefix(text, []byte("\x1f\x8b")):
		return "this is a compressed file"
	case bytes.HasPrefix(text, []byte("```")):
		return "this begins with a Markdown code fence"
	case bytes.HasPrefix(text, []byte("//")), bytes.HasPrefix(text, []byte("/*")):
		return "this begins with a comment, which JSON does not allow"
	case text[0] == '\'':
		return "this begins with a single quote, which some shells do not strip"
	case jsontext.Value(text).IsValid():
		return map[byte]string{'[': "this is an array", '"': "this is a string"}[text[0]]
	case !utf8.Valid(text), bytes.IndexByte(text, 0) >= 0:
		return "this is not UTF-8 text"
	}
	for line := range bytes.Lines(text) {
		line = bytes.Trim(line, whitespace)
		separator := bytes.IndexAny(line, ":=")
		switch {
		case len(line) == 0, line[0] == '#':
		case line[0] == '{':
			return "this begins with a comment, which JSON does not allow"
		case line[0] == '[' && line[len(line)-1] == ']', separator > 0 && line[separator] == '=':
			return "this looks like TOML"
		case bytes.HasPrefix(line, []byte("---")), bytes.HasPrefix(line, []byte("- ")), separator > 0 && line[0] != '"':
			return "this looks like YAML"
		default:
			return ""
		}
	}
	return ""
}
