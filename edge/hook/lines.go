package hook

import (
	"bytes"
	"log"
	"slices"
	"strings"

	"github.com/go-json-experiment/json"
)

// This file splits the output of an operator's shell command into lines, redacts secrets from them
// and forwards them to a logger.

// maxLineBytes is the length of the longest line that is forwarded. It is large enough for any
// document that a command receives as input and might echo. A longer line is replaced by
// tooLongText, because truncating it could cut a secret in two and defeat the redaction.
const maxLineBytes = 1 << 20

// maxLastLineBytes limits how much of a failed command's last line is included in the error.
const maxLastLineBytes = 200

// Placeholders for a redacted secret and for an overlong line.
const (
	redactedText = "[hidden]"
	tooLongText  = "[line too long]"
)

// newRedactor returns a replacer that redacts the secrets, both verbatim and JSON-escaped.
func newRedactor(secrets []string) *strings.Replacer {
	var pairs []string
	secrets = slices.Clone(secrets)
	// Sort longer secrets first, so that a secret that starts with another is redacted completely.
	slices.SortFunc(secrets, func(a, b string) int { return len(b) - len(a) })
	for _, s := range secrets {
		if s == "" {
			continue
		}
		pairs = append(pairs, s, redactedText)
		if quoted, err := json.Marshal(s); err == nil {
			if inner := string(quoted[1 : len(quoted)-1]); inner != s {
				pairs = append(pairs, inner, redactedText)
			}
		}
	}
	return strings.NewReplacer(pairs...)
}

// lineWriter is an io.Writer that forwards complete lines with secrets redacted.
type lineWriter struct {
	dest     *log.Logger // shared by the writers for stdout and stderr; writes whole lines and ignores errors
	redactor *strings.Replacer
	partial  []byte // the current line, whose newline has not arrived yet
	tooLong  bool   // the current line exceeds maxLineBytes
	lastLine string // the last non-blank line, shortened to maxLastLineBytes
}

func (l *lineWriter) Write(b []byte) (int, error) {
	n := len(b)
	for {
		text, rest, complete := bytes.Cut(b, []byte("\n"))
		if len(l.partial)+len(text) > maxLineBytes {
			l.tooLong, l.partial = true, nil
		}
		if !l.tooLong {
			l.partial = append(l.partial, text...)
		}
		if !complete {
			return n, nil
		}
		l.emitLine()
		b = rest
	}
}

// flush forwards a final line that has no newline.
func (l *lineWriter) flush() {
	if len(l.partial) > 0 || l.tooLong {
		l.emitLine()
	}
}

// emitLine forwards the current line and starts a new one.
func (l *lineWriter) emitLine() {
	text := l.redactor.Replace(string(l.partial))
	if l.tooLong {
		text = tooLongText
	}
	l.partial, l.tooLong = l.partial[:0], false
	l.dest.Println(text)
	if text = strings.TrimSpace(text); text != "" {
		l.lastLine = strings.ToValidUTF8(text[:min(len(text), maxLastLineBytes)], "")
	}
}
