package cli

import (
	"errors"
	"fmt"
)

// Exit codes, shared by all commands. The numbers in the comments are the HTTP-style status codes
// of error replies.
const (
	OK          = 0
	Usage       = 2   // invalid command line
	Refused     = 3   // the request was rejected: 4xx other than 409
	Conflict    = 4   // 409
	Unavailable = 5   // 503, 504, no responders, or not connected to NATS
	Fault       = 6   // 500, or any unexpected error
	Interrupted = 130 // 128 + SIGINT, by shell convention
	Unread      = 141 // 128 + SIGPIPE, by shell convention: the reader closed standard output
)

// Codes is the summary of the exit codes for help texts.
const Codes = "Exit codes: 0 success, 2 usage, 3 refused, 4 conflict, 5 unavailable or timed out, 6 server fault or anything unexpected."

// Exit returns an error that makes [Run] print err and return code. Pass a nil err if the command
// has already reported the failure.
func Exit(code int, err error) error { return &Ended{code, err} }

// Ended is an error that carries an exit code. [Exit] creates it.
type Ended struct {
	Code int
	Err  error // nil if there is nothing left to print
}

func (e *Ended) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit %d", e.Code)
	}
	return e.Err.Error()
}

func (e *Ended) Unwrap() error { return e.Err }

// reportError prints a command's error on standard error and returns the exit code. An error
// without an exit code counts as [Fault]. With --log-format=json the error is printed as a log
// line.
func reportError(err error, std Streams) int {
	if err == nil {
		return OK
	}
	e, ok := errors.AsType[*Ended](err)
	if !ok {
		e = &Ended{Fault, err}
	}
	switch l, _ := std.Err.(logWriter); { // Run wraps standard error in a logWriter, which carries the log flags
	case e.Err == nil:
	case l.LogFormat.json:
		Log(l).Error("command failed", "cause", e.Err, "exit_code", e.Code)
	default:
		fmt.Fprintln(std.Err, "muster:", e.Err)
	}
	return e.Code
}
