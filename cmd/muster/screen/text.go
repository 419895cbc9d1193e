package screen

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/rivo/uniseg"
)

// Safe returns text as a single line that is safe to print on a terminal. Characters that could
// move the cursor, change colours or reverse the text direction become escapes such as \n and \x1b,
// and invalid UTF-8 becomes U+FFFD.
func Safe(text string) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	if !strings.ContainsFunc(text, Acts) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if Acts(r) {
			b.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// SafeLines is like [Safe] for a text of many lines, such as a log. It keeps line breaks and tabs.
func SafeLines(text string) string {
	var b strings.Builder
	for text = strings.ReplaceAll(text, "\r\n", "\n"); text != ""; {
		end := strings.IndexAny(text, "\n\t")
		if end < 0 {
			return b.String() + Safe(text)
		}
		b.WriteString(Safe(text[:end]) + text[end:end+1])
		text = text[end+1:]
	}
	return b.String()
}

// Acts reports whether a terminal may interpret r instead of displaying it: r is a control
// character, a bidirectional control, or a line or paragraph separator.
func Acts(r rune) bool {
	return unicode.IsControl(r) || r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// Width returns the number of terminal columns that text occupies. text must already be escaped
// with [Safe].
func Width(text string) int {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		return len(text)
	}
	return uniseg.StringWidth(text)
}

// Cut escapes text with [Safe] and truncates it to width columns, ending it with "…" if it was
// too long. A width of 0 means unlimited.
func Cut(text string, width int) string {
	if text = Safe(text); width <= 0 || Width(text) <= width {
		return text
	}
	return text[:prefixLen(text, width-1)] + "…"
}

// Wrap escapes text with [Safe] and splits it into lines of at most width columns, at spaces where
// possible. A width of 0 means unlimited.
func Wrap(text string, width int) (lines []string) {
	text = Safe(text)
	for width > 0 {
		end := prefixLen(text, width)
		if end == 0 { // the first character is wider than the line, so it gets a line of its own
			first, _, _, _ := uniseg.FirstGraphemeClusterInString(text, -1)
			end = len(first)
		}
		if end == len(text) {
			break
		}
		if space := strings.LastIndexByte(text[:end+1], ' '); space > 0 {
			end = space
		}
		lines, text = append(lines, text[:end]), strings.TrimLeft(text[end:], " ")
	}
	return append(lines, text)
}

// prefixLen returns the length in bytes of the longest prefix of text that fits in width columns.
func prefixLen(text string, width int) (end int) {
	for chars := uniseg.NewGraphemes(text); chars.Next(); {
		if width -= chars.Width(); width < 0 {
			break
		}
		_, end = chars.Positions()
	}
	return end
}

// Count formats n with a singular or plural noun: "1 file", "2 files".
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Age formats a duration in a single unit, rounded down: "40 s", "3 min", "5 h", "2 days".
func Age(d time.Duration) string {
	switch d = max(d, 0); {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%d days", d/(24*time.Hour))
}

// Ago formats the time of an event that happened d ago: "just now" or "3 min ago". A negative d is
// in the future: "in 20 s".
func Ago(d time.Duration) string {
	switch {
	case d.Abs() < time.Second:
		return "just now"
	case d < 0:
		return "in " + Age(d.Abs())
	}
	return Age(d) + " ago"
}
