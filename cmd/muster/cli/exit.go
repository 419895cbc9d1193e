package cli

import (
	"errors"
	"fmt"
)

// Exit codes, the same for every command.
const (
	OK          = 0
	Usage       = 2
	Refused     = 3   // 4xx other than 409
	Conflict    = 4   // 409
	Unavailable = 5   // 503, 504, no responders, not connected
	Fault       = 6   // 500, and anything unexpected
	Interrupted = 130 // as shells have it
	Unread      = 141 // whoever read the output has gone; as shells have it
)

// Codes says the same to users.
const Codes = "Exit codes: 0 success, 2 usage, 3 refused, 4 conflict, 5 unavailable or timed out, 6 server fault or anything unexpected."

// Exit ends the program with a code, and says why unless that was said already.
func Exit(code int, err error) error { return &Ended{code, err} }

// Ended is an error that ends the program with a code.
type Ended struct {
	Code int
	Err  error // nil when everything was said
}

func (e *Ended) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit %d", e.Code)
	}
	return e.Err.Error()
}

func (e *Ended) Unwrap() error { return e.Err }

// ended says how a command has ended, if that is not said yet, and returns its exit code.
func ended(err error, std Streams) int {
	if err == nil {
		return OK
	}
	e, ok := errors.AsType[*Ended](err)
	if !ok {
		e = &Ended{Fault, err}
	}
	switch l, _ := std.Err.(logged); {
	case e.Err == nil:
	case l.LogFormat.json:
		Log(l).Error("ended", "cause", e.Err, "exit_code", e.Code)
	default:
		fmt.Fprintln(std.Err, "muster:", e.Err)
	}
	return e.Code
}
