// Package acceptance tests the whole product against its contract, on real NATS servers that are
// stopped, killed and cut off.
//
// Most tests run in fake time, with commands on goroutines. Tests of signals, child processes and
// clusters run the built binary in real time. A replica in the test's process may serve under a name
// of its own, so that a test can choose which one answers.
package acceptance

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"muster/cmd/muster/functions"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// binaryDir holds the built program.
var binaryDir string

// binary builds the program on first use and returns its path. Tests in fake time do not need it.
var binary = sync.OnceValue(func() string {
	args := append([]string{"build", "-ldflags=-s -w", "-o", binaryPath()}, buildFlags...) // links faster
	if out, err := exec.Command("go", append(args, "muster/cmd/muster")...).CombinedOutput(); err != nil {
		panic(fmt.Sprintf("build the program: %v\n%s", err, out))
	}
	return binaryPath()
})

func binaryPath() string { return filepath.Join(binaryDir, "program") }

func TestMain(m *testing.M) {
	if os.Getenv(asNATSServer) != "" {
		natsServer()
	}
	os.Exit(run(m))
}

// asNATSServer is the variable that makes the test binary act as nats-server.
const asNATSServer = "MUSTER_TEST_NATS_SERVER"

// natsServer runs nats-server with the arguments of the process, and exits.
func natsServer() {
	options, err := server.ConfigureOptions(flag.NewFlagSet("nats-server", flag.ExitOnError), os.Args[1:], func() {}, func() {}, func() {})
	if err == nil && options != nil {
		var s *server.Server
		if s, err = server.NewServer(options); err == nil {
			s.ConfigureLogger()
			if err = server.Run(s); err == nil {
				s.WaitForShutdown()
			}
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "nats-server:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "whole-product-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "make a directory for the program:", err)
		return 1
	}
	defer os.RemoveAll(dir) //nolint:errcheck // what is left lies in the system's temporary directory
	binaryDir = dir
	if err := isolate(filepath.Join(dir, "config")); err != nil {
		fmt.Fprintln(os.Stderr, "reset the environment:", err)
		return 1
	}
	natstest.Users = users
	natstest.Parallel(5) // each has processes of its own
	return m.Run()
}

// served is the user as whom the program serves in all tests, and that is permitted no more than muster perms permits.
const served, servedPassword = "function.all", "served"

// users are those of every server that a test does not give others.
func users() []*server.User {
	p := runtime.PermissionsOf(functions.Values(), wire.Inbox(served))
	return []*server.User{
		{Username: "anybody", Password: "may do everything"},
		{Username: served, Password: servedPassword, Permissions: &server.Permissions{
			Publish:   &server.SubjectPermission{Allow: p.Publish},
			Subscribe: &server.SubjectPermission{Allow: p.Subscribe},
			Response:  &server.ResponsePermission{MaxMsgs: 1, Expires: runtime.AnswerWithin},
		}},
	}
}
