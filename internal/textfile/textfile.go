// Package textfile reads the small text files that people bring, such as tokens, keys and contexts,
// however an editor or a shell saved them. Start with [Read]. [Suspect] explains syntax errors that
// are caused by characters which are hard to see. No message quotes a file's text, which may be secret.
package textfile

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Invisible reports whether r is a non-ASCII space or a zero-width character (zero-width space,
// word joiner or byte order mark).
func Invisible(r rune) bool {
	return r > unicode.MaxASCII && (unicode.IsSpace(r) || r == '\u200B' || r == '\u2060' || r == '\uFEFF')
}

// Suspect describes the problematic character or Markdown code fence at the start of text, and how
// to fix it. It returns "" if text starts with an ordinary character.
func Suspect(text string) string {
	switch r, size := utf8.DecodeRuneInString(text); {
	case r == utf8.RuneError && size == 1:
		return "a byte that is not UTF-8; save the file as UTF-8"
	case r == '\u00A0':
		return "a no-break space (U+00A0); replace it with a plain space"
	case Invisible(r):
		return fmt.Sprintf("an invisible character (%U); delete it", r)
	case strings.ContainsRune("“”„‘’", r):
		return "a curly quote; use straight quotes"
	case strings.HasPrefix(text, "```"):
		return "a Markdown fence; delete this line"
	case unicode.IsControl(r) && !strings.ContainsRune("\t\r\n", r):
		return fmt.Sprintf("a control character (%U); delete it", r)
	}
	return ""
}
