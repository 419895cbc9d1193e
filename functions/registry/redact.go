package registry

import (
	"bytes"
	"encoding/base64"
	"regexp"
	"strings"

	"github.com/go-json-experiment/json/jsontext"

	"muster/wire"
)

// This file masks the secret values of a dead letter. A trigger often fails because a name is
// misspelt or the body has the wrong shape, so the rules rely on no op's schema, and mask too much
// rather than too little.

const (
	secretWords = `(?i)(md5|auth|key|passw|secret|token)`
	mask        = "[hidden]"
	maxShown    = 128 << 10 // bytes of data; they fit in a reply even if each must be escaped
)

var (
	secretName = regexp.MustCompile(secretWords)
	// secretField matches a secret's name where a document in a string assigns a value to it.
	secretField = regexp.MustCompile(secretWords + `[\w-]*[\\"']*\s*[:=]`)
)

// redact returns letter without secret values, as valid UTF-8.
func redact(letter wire.DeadLetter) wire.DeadLetter {
	header := map[string][]string{}
	for name, values := range letter.Header {
		name = strings.ToValidUTF8(name, "\uFFFD")
		for _, value := range values {
			// An error may name a secret field, but never quotes its value.
			if name != wire.HeaderDeadError && (secretName.MatchString(name) || embedsSecret(value)) {
				value = mask
			}
			header[name] = append(header[name], strings.ToValidUTF8(value, "\uFFFD"))
		}
	}
	letter.Header, letter.Data = header, redactJSON([]byte(letter.Data))
	if len(letter.Data) > maxShown {
		letter.Data = strings.ToValidUTF8(letter.Data[:maxShown], "") + "…"
	}
	return letter
}

// embedsSecret reports whether text is a document with a secret field, plain or in base64.
func embedsSecret(text string) bool {
	decoded, _ := base64.StdEncoding.DecodeString(text) // the part before any error
	return secretField.MatchString(text) || secretField.Match(decoded)
}

// redactJSON masks the fields with a secret's name, and the strings that embed one. It keeps the
// layout, to which the trigger's error refers.
func redactJSON(data []byte) string {
	duplicates := jsontext.AllowDuplicateNames(true)
	if len(data) > 0 && !jsontext.Value(data).IsValid(duplicates) {
		return "[hidden: the data is not valid JSON, so its secret values cannot be found]"
	}
	var out strings.Builder
	copied := 0
	dec := jsontext.NewDecoder(bytes.NewReader(data), duplicates)
	for isSecret := false; dec.PeekKind() != 0; { // reads cannot fail, because data is valid
		if !isSecret && dec.PeekKind() != '"' {
			_, _ = dec.ReadToken()
			continue
		}
		value, _ := dec.ReadValue()
		text, _ := jsontext.AppendUnquote(nil, value)
		kind, tokens := dec.StackIndex(dec.StackDepth())
		if isSecret || embedsSecret(string(text)) {
			end := int(dec.InputOffset())
			out.Write(data[copied : end-len(value)])
			out.WriteString(`"` + mask + `"`)
			copied = end
		}
		isSecret = kind == '{' && tokens%2 == 1 && secretName.Match(text) // an odd token is a field's name
	}
	out.Write(data[copied:])
	return out.String()
}
