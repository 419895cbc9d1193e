package cli

import (
	"errors"
	"io"
	"regexp"

	"github.com/alecthomas/kong"
)

// redactingWriter wraps standard error and replaces text that resembles a secret. Muster's own
// errors about connection settings never quote secrets. This is a safety net for a secret passed as
// the wrong argument, and for the error messages of libraries.
type redactingWriter struct{ io.Writer }

// secretPattern matches the user and password in a URL, NATS nkey seeds (private keys), JWTs,
// enrolment tokens and PEM private keys.
var secretPattern = regexp.MustCompile(`(://)[^\s"]*(@)|\bS[A-Z][A-Z2-7]{56}\b|\beyJ[\w-]+\.[\w-]+\.[\w-]+|(?i:mu1_)\w+|PRIVATE KEY-----[\w\s+/=\\]+`)

// Hide returns text with URL credentials, nkey seeds, JWTs, tokens and PEM keys replaced by "[hidden]".
func Hide(text []byte) []byte { return secretPattern.ReplaceAll(text, []byte("${1}[hidden]${2}")) }

func (w redactingWriter) Write(b []byte) (int, error) {
	if _, err := w.Writer.Write(Hide(b)); err != nil {
		return 0, err //nolint:wrapcheck // pass the underlying writer's error through
	}
	return len(b), nil
}

// confidentialTag is a struct tag key for a command, argument or flag after which a stray argument may
// be a secret. Its value says how to pass the secret instead.
const confidentialTag = "confidential"

// quotedArgument matches those of kong's errors that quote an argument. Its groups are the text before
// the argument, and the suggestion of a flag.
var quotedArgument = regexp.MustCompile(`(?s)^(unexpected (?:flag )?argument|unknown flag|.*? but got) .*?(, did you mean (?:one of )?(?:"-[\w-]+"(?:, )?)+\?)?$`)

// hideArgument removes the offending argument from text, the message of the parse error err, if the
// command line has a part with [confidentialTag].
func hideArgument(text string, err error) string {
	e, ok := errors.AsType[*kong.ParseError](err)
	if !ok || e.Context == nil || !quotedArgument.MatchString(text) {
		return text
	}
	for _, p := range e.Context.Path {
		var tag *kong.Tag
		switch {
		case p.Command != nil:
			tag = p.Command.Tag
		case p.Positional != nil:
			tag = p.Positional.Tag
		case p.Flag != nil:
			tag = p.Flag.Tag
		}
		if tag != nil && tag.Has(confidentialTag) {
			return quotedArgument.ReplaceAllString(text, "$1 [hidden]$2") + "\nHint: " + tag.Get(confidentialTag)
		}
	}
	return text
}
