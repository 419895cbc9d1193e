package natstest

import (
	"fmt"
	"strings"
	"sync"
)

// serverLog is the server.Logger of a test server. It prints nothing. It retains the most recent
// errors, which are shown if the test fails, and the fatal error of a failed start.
type serverLog struct {
	mu     sync.Mutex
	errors []string // the last maxErrorLines errors, oldest first
	fatal  error    // the first fatal error since clearFatal, or nil
}

// fatalError is a fatal log message. It wraps the last error among the message's arguments, so that
// callers can test for a cause such as EADDRINUSE.
type fatalError struct {
	text  string
	cause error
}

func (e *fatalError) Error() string { return e.text }
func (e *fatalError) Unwrap() error { return e.cause }

const maxErrorLines = 20

func (l *serverLog) Noticef(string, ...any) {}
func (l *serverLog) Warnf(string, ...any)   {}
func (l *serverLog) Debugf(string, ...any)  {}
func (l *serverLog) Tracef(string, ...any)  {}

func (l *serverLog) Errorf(format string, v ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.errors = append(l.errors, fmt.Sprintf(format, v...))
	if len(l.errors) > maxErrorLines {
		l.errors = l.errors[1:]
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

// recentErrors returns the retained errors, one per line.
func (l *serverLog) recentErrors() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.errors, "\n")
}
