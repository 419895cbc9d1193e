// Package exit defines the exit codes of the muster binary, and the error that carries one. Code
// below cmd uses it for failures that a service manager must tell apart from a crash.
package exit

import "fmt"

// The exit codes. Package cli documents which reply leads to each.
const (
	Usage       = 2
	Refused     = 3
	Conflict    = 4
	Unavailable = 5
	Fault       = 6
	Interrupted = 130
)

// With returns an error that ends the command with code.
func With(code int, err error) error { return &Ended{code, err} }

// Ended is an error that carries an exit code.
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
