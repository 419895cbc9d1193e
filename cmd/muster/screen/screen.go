// Package screen lays text out for people at a terminal. Start with [Of], then [Screen.Table].
//
// Whatever passes through a Screen is made [Safe]: what users and their programs wrote stays text. Colour only stresses what words say.
package screen

import (
	"io"
	"os"
	"strconv"

	"golang.org/x/term"

	"muster/cmd/muster/cli"
)

// Screen is what an output can show. The zero value is a pipe: lines of any length, no colour.
type Screen struct {
	Width  int // in columns; 0: no limit
	Colour bool
}

// Of tells what a command's output can show. NO_COLOR and TERM=dumb turn colour off; COLUMNS is the width where no terminal tells one.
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

// Tone is how a text is stressed. Of Plain, Good, Warn and Bad the greater is the worse.
type Tone int

// Tones.
const (
	Plain Tone = iota
	Faint
	Strong
	Good
	Warn
	Bad
)

// codes are those of ECMA-48, so the terminal's own palette decides.
var codes = [...]string{Faint: "2", Strong: "1", Good: "32", Warn: "33", Bad: "31"}

// Paint is a text made safe, in its tone.
func (s Screen) Paint(tone Tone, text string) string {
	text = Safe(text)
	if !s.Colour || tone == Plain || text == "" {
		return text
	}
	return "\x1b[" + codes[tone] + "m" + text + "\x1b[0m"
}
