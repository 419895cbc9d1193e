package screen

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/rivo/uniseg"
)

// Safe is a text on one line that a terminal only shows: what would move the cursor, change colours or turn the direction of writing is
// spelled out, as \n and \x1b.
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

// Acts tells whether a terminal may do more with a character than show it.
func Acts(r rune) bool {
	return unicode.IsControl(r) || r > unicode.MaxLatin1 && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// Width is how many columns a safe text takes.
func Width(text string) int {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII }) {
		return len(text)
	}
	return uniseg.StringWidth(text)
}

// Cut is a text made safe, in at most width columns; … stands for the rest. Width 0 is no limit.
func Cut(text string, width int) string {
	if text = Safe(text); width <= 0 || Width(text) <= width {
		return text
	}
	return text[:fitting(text, width-1)] + "…"
}

// Wrap is a text made safe, in lines of at most width columns, broken between words where it has any. Width 0 is no limit.
func Wrap(text string, width int) (lines []string) {
	text = Safe(text)
	for width > 0 {
		end := fitting(text, width)
		if end == 0 { // a character that is wider than the line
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

// fitting is how many bytes of a text fit a width.
func fitting(text string, width int) (end int) {
	for chars := uniseg.NewGraphemes(text); chars.Next(); {
		if width -= chars.Width(); width < 0 {
			break
		}
		_, end = chars.Positions()
	}
	return end
}

// Count is a number of things: "1 hive", "2 hives".
func Count(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// Age is a length of time in words, rounded down: "40 s", "3 min", "5 h", "2 days".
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

// Ago says when something was that is d old: "just now", "3 min ago"; "in 20 s" of what is yet to come.
func Ago(d time.Duration) string {
	switch {
	case d.Abs() < time.Second:
		return "just now"
	case d < 0:
		return "in " + Age(d.Abs())
	}
	return Age(d) + " ago"
}
