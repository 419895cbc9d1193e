package cli

import (
	"errors"
	"fmt"

	"muster/internal/exit"
)

// Exit codes, shared by all commands. The numbers in the comments are the HTTP-style status codes
// of error replies.
const (
	OK          = 0
	Usage       = exit.Usage       // 2: invalid command line
	Refused     = exit.Refused     // 3: the request was rejected, with 4xx other than 409
	Conflict    = exit.Conflict    // 4: 409
	Unavailable = exit.Unavailable // 5: 503, 504, no responders, or not connected to NATS
	Fault       = exit.Fault       // 6: 500, or any unexpected error
	Interrupted = exit.Interrupted // 130: 128 + SIGINT, by shell convention
	Unread      = 141              // 128 + SIGPIPE, by shell convention: the reader closed standard output
)

// Codes is the summary of the exit codes for help texts.
const Codes = "Exit codes: 0 success, 2 usage, 3 refused, 4 conflict, 5 unavailable or timed out, 6 server fault or anything unexpected."

// Exit returns an error that makes [Run] print err and return code. Pass a nil err if the command
// has already reported the failure.
func Exit(code int, err error) error { return exit.With(code, err) }

// Ended is an error that carries an exit code. [Exit] creates it.
type Ended = exit.Ended

// reportError prints a command's error on standard error and returns the exit code. An error
// without an exit code counts as [Fault]. With --log-format=json the error is printed as a log
// line.
func reportError(err error, std Streams) int {
	if err == nil {
		return OK
	}
	e, ok := errors.AsType[*Ended](err)
	if !ok {
		e = &Ended{Code: Fault, Err: err}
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
