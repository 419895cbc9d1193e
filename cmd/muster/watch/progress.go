package watch

import (
	"fmt"
	"io"
	"strings"

	"golang.org/x/term"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
)

// progress is the state of a long-running operation, as `muster watch rack` and
// `muster watch rollout` display it.
type progress struct {
	title string
	bars  []bar
	notes []string // lines below the bars: pending work, problems and suggested commands
}

// bar is one progress bar. It is not displayed if total is 0.
type bar struct {
	name        string
	done, total int
}

const (
	maxListed      = 3 // the most machines that the notes name per kind of problem
	maxFailedPolls = 5 // consecutive failed status requests after which a command exits
)

// painter displays successive progress values. On a terminal it redraws them in place. Otherwise it
// prints only the lines that have changed. It passes all text through screen.Cut or screen.Safe,
// which escape control characters, because managed machines supply some of the text.
type painter struct {
	out        io.Writer
	width      func() int      // returns the terminal's width; nil if out is not a terminal
	drawnLines int             // terminal only: the number of lines that the next paint overwrites
	lastLines  map[string]bool // non-terminal only: the lines of the previous progress value
}

func newPainter(out io.Writer) *painter {
	p := &painter{out: out}
	if f := cli.Terminal(out); f != nil {
		p.width = func() int {
			width, _, err := term.GetSize(int(f.Fd()))
			if err != nil || width < 20 {
				return 80
			}
			return width
		}
	}
	return p
}

func (p *painter) isTerminal() bool { return p.width != nil }

// paint displays current in place of the previous progress value.
func (p *painter) paint(current progress) {
	if !p.isTerminal() {
		p.printChanges(current)
		return
	}
	nameWidth := 9
	for _, b := range current.bars {
		nameWidth = max(nameWidth, len(b.name))
	}
	lines := []string{current.title}
	for _, b := range current.bars {
		if b.total > 0 {
			const width = 30
			filled := width * b.done / b.total
			lines = append(lines, fmt.Sprintf("%-*s [%s%s] %d/%d", nameWidth, b.name, strings.Repeat("#", filled), strings.Repeat(".", width-filled), b.done, b.total))
		}
	}
	lines = append(lines, current.notes...)
	text := strings.Builder{}
	if p.drawnLines > 0 {
		fmt.Fprintf(&text, "\x1b[%dA\r", p.drawnLines) // move the cursor up
	}
	text.WriteString("\x1b[J") // erase from the cursor down
	width := p.width() - 1     // a wrapped line would make drawnLines wrong
	for _, line := range lines {
		text.WriteString(screen.Cut(line, width) + "\n")
	}
	fmt.Fprint(p.out, text.String())
	p.drawnLines = len(lines)
}

// printChanges formats current as a title line, with the bars as name=done/total pairs, and one
// indented line per note. It prints only the lines that the previous progress value did not have.
// Scripts parse the title line.
func (p *painter) printChanges(current progress) {
	line := current.title
	for _, b := range current.bars {
		if b.total > 0 {
			line += fmt.Sprintf(" %s=%d/%d", b.name, b.done, b.total)
		}
	}
	lines := map[string]bool{}
	for i, text := range append([]string{line}, current.notes...) {
		if i > 0 {
			text = "  " + text
		}
		if !p.lastLines[text] && text != "" {
			fmt.Fprintln(p.out, screen.Safe(text))
		}
		lines[text] = true
	}
	p.lastLines = lines
}
