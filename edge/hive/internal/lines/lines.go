// Package lines cuts lines out of a process's output, for logs and error messages.
package lines

import (
	"bytes"
	"strings"
	"unicode"
)

const (
	maxLineBytes     = 200 // length of a line quoted in an error
	quotedFirstLines = 3
)

// Last returns the last n lines of text.
func Last(text []byte, n int) []byte {
	start := len(text)
	for ; n > 0 && start > 0; n-- {
		start = bytes.LastIndexByte(text[:start-1], '\n') + 1
	}
	return text[start:]
}

// Quote returns the last non-blank line of text. If withStart is true, the first lines follow it,
// because many runtimes print the cause first, and end with a stack trace or their version. Indented
// lines, which are usually stack frames or source code, are left out of those. The last line comes first
// so that it survives in summaries, which cut long errors.
func Quote(text []byte, withStart bool) string {
	lines := bytes.FieldsFunc(bytes.TrimSpace(text), func(r rune) bool { return r == '\r' || r == '\n' })
	if len(lines) == 0 {
		return ""
	}
	var quoted []string
	for _, line := range lines[:len(lines)-1] {
		if withStart && len(quoted) < quotedFirstLines && line[0] != ' ' && line[0] != '\t' {
			quoted = append(quoted, One(line))
		}
	}
	last := One(lines[len(lines)-1])
	if quoted == nil {
		return last
	}
	return last + "; its output began: " + strings.Join(quoted, " | ")
}

// One converts arbitrary bytes to a short line of valid UTF-8 without control characters.
func One(text []byte) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(string(text[:min(len(text), maxLineBytes)]), "")))
}
