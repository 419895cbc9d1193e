package natstest

import (
	"fmt"
	"strings"
	"sync"
	"time"
)

// serverLog is the server.Logger of a test server. It prints nothing. It retains the most recent
// lines, which are kept if the test fails, and the fatal error of a failed start.
type serverLog struct {
	mu    sync.Mutex
	lines []string // the last maxLogLines lines, oldest first
	fatal error    // the first fatal error since clearFatal, or nil
}

// fatalError is a fatal log message. It wraps the last error among the message's arguments, so that
// callers can test for a cause such as EADDRINUSE.
type fatalError struct {
	text  string
	cause error
}

func (e *fatalError) Error() string { return e.text }
func (e *fatalError) Unwrap() error { return e.cause }

const maxLogLines = 10_000

func (l *serverLog) Noticef(format string, v ...any) { l.add("[INF] " + fmt.Sprintf(format, v...)) }
func (l *serverLog) Warnf(format string, v ...any)   { l.add("[WRN] " + fmt.Sprintf(format, v...)) }
func (l *serverLog) Errorf(format string, v ...any)  { l.add("[ERR] " + fmt.Sprintf(format, v...)) }
func (l *serverLog) Debugf(string, ...any)           {}
func (l *serverLog) Tracef(string, ...any)           {}

func (l *serverLog) add(line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, time.Now().UTC().Format("15:04:05.000 ")+line)
	if len(l.lines) > maxLogLines {
		l.lines = l.lines[1:]
	}
}

// Fatalf records the first fatal error. Unlike nats-server's own logger, it does not exit the
// process.
func (l *serverLog) Fatalf(format string, v ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fatal != nil {
		return
	}
	failure := &fatalError{text: fmt.Sprintf(format, v...)}
	for _, arg := range v {
		if err, ok := arg.(error); ok {
			failure.cause = err
		}
	}
	l.fatal = failure
}

// clearFatal discards the fatal error of the previous start attempt.
func (l *serverLog) clearFatal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fatal = nil
}

// fatalErr returns the error that prevented the server from starting, or nil.
func (l *serverLog) fatalErr() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.fatal
}

// text returns the retained lines.
func (l *serverLog) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.lines, "\n")
}
