package cli

import (
	"io"
	"regexp"
)

// redactingWriter wraps standard error and replaces text that resembles a secret. Muster's own
// errors about connection settings never quote secrets. This is a safety net for a secret passed as
// the wrong argument, and for the error messages of libraries.
type redactingWriter struct{ io.Writer }

// secretPattern matches the user and password in a URL, NATS nkey seeds (private keys), JWTs and
// enrolment tokens.
var secretPattern = regexp.MustCompile(`(://)[^\s"]*(@)|\bS[A-Z][A-Z2-7]{56}\b|\beyJ[\w-]+\.[\w-]+\.[\w-]+|\bmu1_\w+`)

// Hide returns text with URL credentials, nkey seeds, JWTs and tokens replaced by "[hidden]".
func Hide(text []byte) []byte { return secretPattern.ReplaceAll(text, []byte("${1}[hidden]${2}")) }

func (w redactingWriter) Write(b []byte) (int, error) {
	if _, err := w.Writer.Write(Hide(b)); err != nil {
		return 0, err //nolint:wrapcheck // pass the underlying writer's error through
	}
	return len(b), nil
}
