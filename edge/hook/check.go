package hook

import (
	"context"
	"errors"
	"io"
	"os/exec"
)

// CheckFailure is the error for a health check that ran and failed, as opposed to one that was
// inconclusive. Its value is the reason for the failure.
type CheckFailure string

func (n CheckFailure) Error() string { return string(n) }

// Check runs a command as a health check. It returns nil if the check passed (exit code 0), a
// [CheckFailure] if it failed (exit code 1), and any other error if it was inconclusive. The
// command's output is discarded, except that the error includes the last line of standard error.
func Check(ctx context.Context, c Command) error {
	c.Out = io.Discard
	err := Run(ctx, c)
	if ctx.Err() != nil { // the command may have been killed, so its exit code is meaningless
		return ctx.Err()
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 {
		return CheckFailure(err.Error())
	}
	return err
}
