// Package prompt reads a secret that is typed or pasted on a terminal. Start with [Secret].
//
// It uses raw mode, because a terminal's own line editing drops all but the first few thousand bytes of
// a line. It reads until the input pauses, also after a failure, because the shell would run the rest.
package prompt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"muster/cmd/muster/cli"
)

const (
	// pause is the silence after which a paste is taken to be over.
	pause = 500 * time.Millisecond
	// lineBuffer is the smallest line that a supported system may have cut before raw mode began.
	lineBuffer = 1023

	// In bracketed paste mode, a terminal puts pasteStart and pasteEnd around pasted text.
	bracketsOn, bracketsOff = "\x1b[?2004h", "\x1b[?2004l"
)

// IsTerminal reports whether in is a terminal.
func IsTerminal(in io.Reader) bool {
	f, ok := in.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Secret asks for a value of at most limit bytes on std.In, which must be a terminal, and does not echo
// it. A value of one line has no line break. The errors carry exit codes.
func Secret(ctx context.Context, std cli.Streams, label string, limit int) ([]byte, error) {
	fd := int(std.In.(*os.File).Fd())
	state, err := term.MakeRaw(fd)
	if err != nil {
		return nil, fmt.Errorf("prepare the terminal: %w", err)
	}
	defer term.Restore(fd, state) //nolint:errcheck // nothing else can be done
	if term.IsTerminal(unix.Stderr) {
		fmt.Fprint(std.Err, bracketsOn)
		defer fmt.Fprint(std.Err, bracketsOff)
	}
	e := entry{limit: limit}
	keys, err := read(fd, 0)
	if len(keys) >= lineBuffer {
		e.fail(errEarly)
	}
	fmt.Fprintf(std.Err, "%s (not shown): ", label)
	defer fmt.Fprint(std.Err, "\r\n")
	for hinted := false; err == nil; {
		e.add(keys)
		if e.multiline && !e.ended && !hinted {
			hinted = true
			fmt.Fprint(std.Err, "\r\nThe value has several lines. Press Ctrl-D after the last one: ")
		}
		keys, err = read(fd, pause)
		if ctx.Err() != nil {
			e.fail(errInterrupted)
		}
		if err == nil && len(keys) == 0 && e.ended {
			return e.result()
		}
	}
	return nil, cli.Exit(cli.Interrupted, fmt.Errorf("read the terminal: %w; nothing was sent", err))
}

// read returns the input that arrives first, or nothing after timeout.
func read(fd int, timeout time.Duration) ([]byte, error) {
	for {
		var ready unix.FdSet
		ready.Set(fd)
		n, err := unix.Select(fd+1, &ready, nil, nil, new(unix.NsecToTimeval(timeout.Nanoseconds()))) // on macOS, poll does not support terminals
		if errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil || n == 0 {
			return nil, err
		}
		keys := make([]byte, 4096)
		if n, err = unix.Read(fd, keys); err != nil {
			return nil, err
		} else if n == 0 {
			return nil, io.EOF
		}
		return keys[:n], nil
	}
}
