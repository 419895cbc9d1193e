// Package progress displays the progress of a long-running operation: as bars on a terminal, and
// otherwise as lines. Start with [NewPainter].
package progress

import (
	"fmt"
	"io"
	"strings"

	"golang.org/x/term"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
)

// State is the state of an operation.
type State struct {
	Title string
	Bars  []Bar
	Notes []string // lines below the bars: pending work, problems and suggested commands
}

// Bar is one progress bar. It is not displayed if Total is 0.
type Bar struct {
	Name        string
	Done, Total int
}

// Painter displays successive states. On a terminal it redraws them in place. Otherwise it
// prints only the lines that have changed. It passes all text through screen.Cut or screen.Safe,
// which escape control characters, because managed machines supply some of the text.
type Painter struct {
	Out        io.Writer
	Width      func() int      // returns the terminal's width; nil if Out is not a terminal
	drawnLines int             // terminal only: the number of lines that the next paint overwrites
	lastLines  map[string]bool // non-terminal only: the lines of the previous state
}

// NewPainter returns a Painter that writes to out.
func NewPainter(out io.Writer) *Painter {
	p := &Painter{Out: out}
	if f := cli.Terminal(out); f != nil {
		p.Width = func() int {
			width, _, err := term.GetSize(int(f.Fd()))
			if err != nil || width < 20 {
				return 80
			}
			return width
		}
	}
	return p
}

// IsTerminal reports whether the Painter draws bars.
func (p *Painter) IsTerminal() bool { return p.Width != nil }

// Paint displays current in place of the previous state.
func (p *Painter) Paint(current State) {
	if !p.IsTerminal() {
		p.printChanges(current)
		return
	}
	nameWidth := 9
	for _, b := range current.Bars {
		nameWidth = max(nameWidth, len(b.Name))
	}
	lines := []string{current.Title}
	for _, b := range current.Bars {
		if b.Total > 0 {
			const width = 30
			filled := width * b.Done / b.Total
			lines = append(lines, fmt.Sprintf("%-*s [%s%s] %d/%d", nameWidth, b.Name, strings.Repeat("#", filled), strings.Repeat(".", width-filled), b.Done, b.Total))
		}
	}
	lines = append(lines, current.Notes...)
	text := strings.Builder{}
	if p.drawnLines > 0 {
		fmt.Fprintf(&text, "\x1b[%dA\r", p.drawnLines) // move the cursor up
	}
	text.WriteString("\x1b[J") // erase from the cursor down
	width := p.Width() - 1     // a wrapped line would make drawnLines wrong
	for _, line := range lines {
		text.WriteString(screen.Cut(line, width) + "\n")
	}
	fmt.Fprint(p.Out, text.String())
	p.drawnLines = len(lines)
}

// printChanges formats current as a title line, with the bars as name=done/total pairs, and one
// indented line per note. It prints only the lines that the previous state did not have.
// Scripts parse the title line.
func (p *Painter) printChanges(current State) {
	line := current.Title
	for _, b := range current.Bars {
		if b.Total > 0 {
			line += fmt.Sprintf(" %s=%d/%d", b.Name, b.Done, b.Total)
		}
	}
	lines := map[string]bool{}
	for i, text := range append([]string{line}, current.Notes...) {
		if i > 0 {
			text = "  " + text
		}
		if !p.lastLines[text] && text != "" {
			fmt.Fprintln(p.Out, screen.Safe(text))
		}
		lines[text] = true
	}
	p.lastLines = lines
}

// Keep leaves the displayed state on the screen, so that other output can follow it.
func (p *Painter) Keep() { p.drawnLines = 0 }
