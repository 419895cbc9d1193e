package apply_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"muster/cmd/muster/call"
	"muster/cmd/muster/cli/clitest"
	"muster/cmd/muster/edge"
	"muster/cmd/muster/internal/apply"
	"muster/cmd/muster/perms"
	"muster/cmd/muster/serve"
	"muster/cmd/muster/status"
	"muster/internal/server/builtin"
)

// muster has apply, and the commands that set up a fleet and inspect it.
var muster = clitest.Of[struct {
	Apply  apply.Apply    `cmd:""`
	Call   call.Command   `cmd:""`
	Hive   edge.Hive      `cmd:""`
	Perms  perms.Command  `cmd:""`
	Serve  serve.Command  `cmd:""`
	Status status.Command `cmd:""`
}](kong.Vars(builtin.Vars()), call.Ops(builtin.Values()))

func TestMain(m *testing.M) { clitest.Main(m, nil) }

// expectOutput fails the test unless the command exited with code and printed each of parts on
// standard output or standard error.
func expectOutput(t *testing.T, r clitest.Result, code int, parts ...string) {
	t.Helper()
	for _, part := range append(parts, "") {
		if r.Code != code || !strings.Contains(r.Out+r.Err, part) {
			t.Fatalf("got exit code %d, want %d and %q:\n%s%s", r.Code, code, part, r.Out, r.Err)
		}
	}
}

// runWith returns a function that runs a muster command with flags placed before the command name,
// as a shell alias would place them. command is split at spaces; args are passed unchanged.
func runWith(flags ...string) func(stdin, command string, args ...string) clitest.Result {
	return func(stdin, command string, args ...string) clitest.Result {
		return muster.RunIn(stdin, slices.Concat(flags, []string{"--timeout=30s"}, strings.Fields(command), args)...)
	}
}
