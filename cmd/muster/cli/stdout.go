package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"

	"golang.org/x/term"
)

// stdoutWriter wraps a command's standard output and records the first write error. The output is
// the command's result, so the command must not exit with success if part of it was lost.
type stdoutWriter struct {
	io.Writer
	cancel   func() // cancels the command's context
	isDaemon bool   // if true, a write error does not cancel the command

	mu       sync.Mutex
	firstErr error
}

func (w *stdoutWriter) Write(b []byte) (int, error) {
	n, err := w.Writer.Write(b)
	if err != nil {
		w.mu.Lock()
		w.firstErr = cmp.Or(w.firstErr, err)
		w.mu.Unlock()
		if !w.isDaemon {
			w.cancel()
		}
	}
	return n, err //nolint:wrapcheck // pass the underlying writer's error through
}

// exitError returns the error that the command should exit with because of a failed write, or nil
// if all writes succeeded. A broken pipe means that the reader closed the pipe on purpose, so it
// yields an exit code without a message or, for a daemon, nil.
func (w *stdoutWriter) exitError() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.firstErr == nil, w.isDaemon && errors.Is(w.firstErr, syscall.EPIPE):
		return nil
	case errors.Is(w.firstErr, syscall.EPIPE):
		return Exit(Unread, nil) // exit code 141, as after SIGPIPE
	}
	return Exit(Fault, fmt.Errorf("write to standard output failed, so the output is incomplete: %w", w.firstErr))
}

// Terminal returns the terminal that out writes to, or nil if out is not a terminal.
func Terminal(out io.Writer) *os.File {
	if w, ok := out.(*stdoutWriter); ok {
		out = w.Writer
	}
	if f, ok := out.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return f
	}
	return nil
}
