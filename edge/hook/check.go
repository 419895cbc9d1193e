package hook

import (
	"context"
	"errors"
	"io"
	"os/exec"
)

// No is the answer of a check that could tell, and found it wrong. It says why.
type No string

func (n No) Error() string { return string(n) }

// Check runs a command that tells whether something is so. It returns nil for exit code 0, a [No] for 1, and another error when the command
// cannot tell. What it prints is not kept, but for the line in the error.
func Check(ctx context.Context, c Command) error {
	c.Out = io.Discard
	err := Run(ctx, c)
	if ctx.Err() != nil { // what it says to a signal is no answer
		return ctx.Err()
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 {
		return No(err.Error())
	}
	return err
}
