package payload

import (
	"bytes"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// WithPosition annotates a handler's InvalidRequest error about one field of the request body, so that
// the message points to the mistake. It appends the line and column of the field's value if body
// has several lines. It also appends a hint if a string value has a problem that is hard to see:
// surrounding whitespace, or a non-ASCII character that may look like an ASCII one. The added text
// never includes the value, which might be a secret. Any other error, and one whose field is not in
// body, is returned unchanged.
func WithPosition(e *wire.Error, body []byte) *wire.Error {
	field, _ := e.Details["field"].(string)
	if e.Code != wire.InvalidRequest || field == "" {
		return e
	}
	d := jsontext.NewDecoder(bytes.NewReader(body))
	value := findValue(d, "", field)
	if value == nil {
		return e
	}
	hint := ""
	var text string
	if value.Kind() == '"' && json.Unmarshal(value, &text) == nil {
		switch {
		case strings.TrimSpace(text) != text:
			hint = "; the value begins or ends with whitespace"
		case strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf }):
			hint = "; the value contains a non-ASCII character"
		}
	}
	annotated := *e // copy, because the handler may share e between requests
	annotated.Message += hint + positionSuffix(body, int(d.InputOffset())-len(value))
	return &annotated
}

// findValue reads the next JSON value from d and returns the value within it that field names, or
// nil if there is none. path is the location of the value being read. Both path and field are
// dotted paths from the root of the document, such as ports[0].port.
func findValue(d *jsontext.Decoder, path, field string) jsontext.Value {
	rest, isPrefix := strings.CutPrefix(field, path)
	kind := d.PeekKind()
	switch {
	case isPrefix && rest == "":
		value, _ := d.ReadValue()
		return value
	case !isPrefix || path != "" && rest[0] != '.' && rest[0] != '[' || kind != '{' && kind != '[':
		_ = d.SkipValue()
		return nil
	}
	_, err := d.ReadToken()
	for i := 0; err == nil && hasMore(d); i++ {
		inner := path + "[" + strconv.Itoa(i) + "]"
		if kind == '{' {
			var name jsontext.Token
			if name, err = d.ReadToken(); err != nil {
				return nil
			}
			inner = strings.TrimPrefix(path+"."+name.String(), ".")
		}
		if value := findValue(d, inner, field); value != nil {
			return value
		}
	}
	_, _ = d.ReadToken()
	return nil
}

// hasMore reports whether the current array or object has another entry. It returns false on a
// syntax error.
func hasMore(d *jsontext.Decoder) bool {
	kind := d.PeekKind()
	return kind != '}' && kind != ']' && kind != 0
}
