package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/term"
)

// Attended reports whether the command is interactive, that is, whether its standard input or
// standard output is a terminal.
func (s Streams) Attended() bool { return s.stdinIsTerminal() || Terminal(s.Out) != nil }

func (s Streams) stdinIsTerminal() bool {
	f, ok := s.In.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Confirm asks the user a yes-or-no question before a command changes anything. It returns nil if
// the user answers yes. Otherwise it returns an error with the exit code Refused, or Interrupted if
// ctx ended first.
func (s Streams) Confirm(ctx context.Context, question string) error {
	in, out := s.In, s.Err
	if Terminal(s.Out) != nil {
		out = s.Out
	}
	if !s.stdinIsTerminal() { // standard input may be a piped file, so read from the terminal
		if tty, err := os.Open("/dev/tty"); err == nil {
			defer tty.Close() //nolint:errcheck // the file is only read
			in = tty
		}
	}
	fmt.Fprintf(out, "%s [y/N] ", question)
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(in).ReadString('\n') // an empty answer, as at EOF, means no
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		fmt.Fprintln(out)
		return Exit(Interrupted, errors.New("interrupted; nothing was changed"))
	case a := <-answer:
		if a != "y" && a != "yes" {
			return Exit(Refused, errors.New("not confirmed; nothing was changed"))
		}
		return nil
	}
}
