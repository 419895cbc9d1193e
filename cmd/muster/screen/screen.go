// Package screen formats text and tables for a terminal. Start with [Of], then [Screen.Table].
//
// All text that a Screen prints is escaped with [Safe], so data from users cannot inject terminal
// control sequences. Colour is only for emphasis: the text must be complete without it.
package screen

import (
	"io"
	"os"
	"strconv"

	"golang.org/x/term"

	"muster/cmd/muster/cli"
)

// Screen describes the capabilities of an output. The zero value suits a pipe: it has no width
// limit and no colour.
type Screen struct {
	Width  int // in columns; 0 means unlimited
	Colour bool
}

// Of returns the Screen for a command's output. Colour is enabled on a terminal, unless NO_COLOR is
// set or TERM is "dumb". The width is that of the terminal, or else the value of COLUMNS.
func Of(out io.Writer) Screen {
	var s Screen
	if n, err := strconv.Atoi(os.Getenv("COLUMNS")); err == nil && n > 0 {
		s.Width = n
	}
	if f := cli.Terminal(out); f != nil {
		s.Colour = os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
		if n, _, err := term.GetSize(int(f.Fd())); err == nil && n > 0 {
			s.Width = n
		}
	}
	return s
}

// Tone is a text style. Plain, Good, Warn and Bad are in order of increasing severity, so the
// built-in max returns the most severe.
type Tone int

// The available tones.
const (
	Plain  Tone = iota
	Faint       // dim
	Strong      // bold
	Good        // green
	Warn        // yellow
	Bad         // red
)

// sgrCodes holds the ECMA-48 (ANSI) style code of each tone. These basic codes use the terminal's
// own colour palette.
var sgrCodes = [...]string{Faint: "2", Strong: "1", Good: "32", Warn: "33", Bad: "31"}

// Paint escapes text with [Safe] and, if the screen has colour, styles it with tone.
func (s Screen) Paint(tone Tone, text string) string {
	text = Safe(text)
	if !s.Colour || tone == Plain || text == "" {
		return text
	}
	return "\x1b[" + sgrCodes[tone] + "m" + text + "\x1b[0m"
}
