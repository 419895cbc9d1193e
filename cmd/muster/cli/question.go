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

// Attended tells whether a command runs at a terminal, where somebody can be asked.
func (s Streams) Attended() bool { return s.typed() || Terminal(s.Out) != nil }

func (s Streams) typed() bool {
	f, ok := s.In.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Confirm asks before something is changed. It returns nil for a yes, and else how the command ends.
func (s Streams) Confirm(ctx context.Context, question string) error {
	in, out := s.In, s.Err
	if Terminal(s.Out) != nil {
		out = s.Out
	}
	if !s.typed() { // standard input may have been the command's file
		if tty, err := os.Open("/dev/tty"); err == nil {
			defer tty.Close() //nolint:errcheck // it is only read
			in = tty
		}
	}
	fmt.Fprintf(out, "%s [y/N] ", question)
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(in).ReadString('\n') // no answer is a no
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
