// Package textfile names the characters that break a YAML or TOML file and are hard to see in an
// editor. It never repeats the file's text, which may be secret.
package textfile

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Invisible reports whether r looks like a space, or like nothing, but is not ASCII whitespace.
func Invisible(r rune) bool {
	return r > unicode.MaxASCII && (unicode.IsSpace(r) || r == '\u200B' || r == '\u2060' || r == '\uFEFF')
}

// Suspect describes the character that text begins with, or returns "" for an ordinary one.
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
