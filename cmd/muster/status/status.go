// Package status is the command `muster status`: what package glance sees, on one screen.
package status

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"golang.org/x/term"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/functions"
	"muster/cmd/muster/glance"
	"muster/cmd/muster/screen"
)

// off is the exit code when something is wrong, or cannot be seen.
const off = 1

// Command is the command `muster status`.
type Command struct {
	connection.Flags
	Watch  bool   `short:"w" help:"Keep it up to date until interrupted. In a pipe it is printed again when something has changed."`
	Output string `short:"o" enum:"table,json" default:"table" help:"table, or json: one object on a line."`
}

// Help is printed by muster status --help.
func (Command) Help() string {
	return `The worst comes first, with the command that shows more. Exit codes: 0 all is well, 1 something is wrong or cannot be seen, 5 NATS does not answer.`
}

func (c Command) Run(ctx context.Context, std cli.Streams) error {
	eye, err := glance.Open(c.DialToAsk, "muster status", functions.Values(), c.Watch)
	if err != nil {
		return connection.DialFailed(err)
	}
	defer eye.Close()
	if c.Watch {
		return c.watch(ctx, eye, std.Out)
	}
	p := eye.Look(ctx)
	if ctx.Err() != nil {
		return cli.Exit(cli.Interrupted, nil)
	}
	switch err := c.print(std.Out, p); {
	case err != nil || p.Fine():
		return err
	case p.Blind != nil:
		return cli.Exit(cli.Unavailable, nil)
	}
	return cli.Exit(off, nil)
}

func (c Command) print(out io.Writer, p glance.Picture) error {
	text := fit(p, screen.Of(out), height(out))
	if c.Output == "json" {
		b, err := json.Marshal(p)
		if err != nil {
			return fmt.Errorf("encode the status: %w", err)
		}
		text = string(b) + "\n"
	} else if c.Watch {
		text = "--- " + glance.Clock(p.At) + "\n" + text
	}
	_, err := io.WriteString(out, text)
	return err
}

func (c Command) watch(ctx context.Context, eye *glance.Eye, out io.Writer) (err error) {
	var shown glance.Picture
	for err == nil {
		switch p := eye.Look(ctx); {
		case ctx.Err() != nil:
			return nil
		case c.Output != "json" && height(out) > 0:
			err = redraw(out, p)
		case !p.Same(shown):
			shown, err = p, c.print(out, p)
		}
		select {
		case <-ctx.Done():
		case <-time.After(glance.Every):
		}
	}
	return err
}

// redraw writes over what the terminal shows, line by line, so that nothing flickers.
func redraw(out io.Writer, p glance.Picture) error {
	const home, clearLine, clearBelow = "\x1b[H", "\x1b[K", "\x1b[J"
	s, rows := screen.Of(out), height(out)
	lines := strings.SplitAfter(s.Paint(screen.Faint, glance.Clock(p.At))+"\n"+fit(p, s, rows-1), "\n")
	_, err := io.WriteString(out, home+clearLine+strings.Join(lines[:min(len(lines), rows)], clearLine)+clearBelow)
	return err
}

// height is how many lines a terminal shows above the cursor; 0 of anything else.
func height(out io.Writer) int {
	if f := cli.Terminal(out); f != nil {
		if _, rows, err := term.GetSize(int(f.Fd())); err == nil {
			return max(rows-1, 0)
		}
	}
	return 0
}
