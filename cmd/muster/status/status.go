// Package status implements `muster status`, which prints a summary of the health of Muster and its
// fleet as text or JSON. Package glance builds the summary. Start with [Command.Run].
package status

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/go-json-experiment/json"
	"golang.org/x/term"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/connection"
	"muster/cmd/muster/glance"
	"muster/cmd/muster/screen"
	"muster/internal/ctxtime"
	"muster/internal/server/builtin"
	"muster/internal/server/users"
)

// exitUnhealthy is the exit code when something needs attention or its state is unknown.
const exitUnhealthy = 1

// Command is the command `muster status`.
type Command struct {
	connection.Flags
	Watch  bool   `short:"w" help:"Refresh until interrupted. In a pipe, print the status again whenever it changes."`
	Output string `short:"o" enum:"table,json" default:"table" help:"Output format: table, or json (one object per line)."`
}

// Help is printed by muster status --help.
func (Command) Help() string {
	return `The worst problems are listed first, with a command that shows details. Exit codes: 0 all is well, 1 something needs attention or its state is unknown, 5 NATS is unreachable.`
}

// Run polls once and prints the summary, or polls until ctx ends if --watch is set.
func (c Command) Run(ctx context.Context, std cli.Streams) error {
	// With --watch, Open keeps retrying if NATS is unreachable.
	poller, err := glance.Open(c.DialToAsk, users.StatusConnection, builtin.Values(), c.Watch)
	if err != nil {
		return connection.DialFailed(err)
	}
	defer poller.Close()
	if c.Watch {
		return c.watch(ctx, poller, std.Out)
	}
	p := poller.Poll(ctx)
	if ctx.Err() != nil {
		return cli.Exit(cli.Interrupted, nil)
	}
	switch err := c.print(std.Out, p); {
	case err != nil || p.Healthy():
		return err
	case p.Blind != nil: // NATS is unreachable
		return cli.Exit(cli.Unavailable, nil)
	}
	return cli.Exit(exitUnhealthy, nil)
}

// print writes the summary p in the selected output format.
func (c Command) print(out io.Writer, p glance.Summary) error {
	text := renderToFit(p, screen.Of(out), terminalRows(out))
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

// watch fetches summaries until ctx ends or a write fails. For table output on a terminal, it
// redraws the screen every time. For JSON output or a pipe, it prints a summary only if that
// differs from the last one printed.
func (c Command) watch(ctx context.Context, poller *glance.Poller, out io.Writer) (err error) {
	var printed glance.Summary
	for err == nil {
		switch p := poller.Poll(ctx); {
		case ctx.Err() != nil:
			return nil
		case c.Output != "json" && terminalRows(out) > 0:
			err = redraw(out, p)
		case !p.Same(printed):
			printed, err = p, c.print(out, p)
		}
		ctxtime.Sleep(ctx, glance.PollInterval)
	}
	return err
}

// redraw overwrites the terminal's contents line by line. Clearing the screen first would flicker.
func redraw(out io.Writer, p glance.Summary) error {
	const home, clearLine, clearBelow = "\x1b[H", "\x1b[K", "\x1b[J"
	s, rows := screen.Of(out), terminalRows(out)
	lines := strings.SplitAfter(s.Paint(screen.Faint, glance.Clock(p.At))+"\n"+renderToFit(p, s, rows-1), "\n")
	_, err := io.WriteString(out, home+clearLine+strings.Join(lines[:min(len(lines), rows)], clearLine)+clearBelow)
	return err
}

// terminalRows returns the height of the terminal, less one row for the cursor. It returns 0 if out
// is not a terminal or its size is unknown.
func terminalRows(out io.Writer) int {
	if f := cli.Terminal(out); f != nil {
		if _, rows, err := term.GetSize(int(f.Fd())); err == nil {
			return max(rows-1, 0)
		}
	}
	return 0
}
