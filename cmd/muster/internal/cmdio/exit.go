package cmdio

import (
	"errors"
	"fmt"
	"strings"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/screen"
)

// ExitCodeOf returns the exit code for err, which may be nil.
func ExitCodeOf(err error) int {
	if e, ok := errors.AsType[*cli.Ended](err); ok {
		return e.Code
	}
	if err != nil {
		return cli.Fault
	}
	return cli.OK
}

// UsageErrorf returns an error with the exit code for an invalid command line.
func UsageErrorf(format string, args ...any) error {
	return cli.Exit(cli.Usage, fmt.Errorf(format, args...))
}

// MaxExitCode returns the highest exit code of errs.
func MaxExitCode(errs []error) (code int) {
	for _, err := range errs {
		code = max(code, ExitCodeOf(err))
	}
	return code
}

// NothingChanged is the headline of an error that ends a command before its first change.
const NothingChanged = "nothing was changed"

// ExitWithCauses returns an error with the given exit code. Its message is headline followed by an
// indented list of causes.
func ExitWithCauses(code int, headline string, causes ...error) error {
	const maxShown = 50
	lines := []string{headline + ":"}
	for _, cause := range causes[:min(len(causes), maxShown)] {
		lines = append(lines, screen.Safe(cause.Error()))
	}
	if len(causes) > maxShown {
		lines = append(lines, fmt.Sprintf("and %d more", len(causes)-maxShown))
	}
	return cli.Exit(code, errors.New(strings.Join(lines, "\n  ")))
}
