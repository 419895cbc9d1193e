// Package test holds the whole product to its contract: the built program and the functions, on real servers, alone and
// in clusters, stopped, killed and cut off.
//
// Replicas are processes of the built binary where their death, their signals or their HTTP are the matter. Elsewhere
// they run in the test's process, and may each serve under a name of their own, so that a test can choose which of them
// answers.
package test

import (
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
	args := append([]string{"build", "-o", binaryPath()}, buildFlags...)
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

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "whole-product-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "make a directory for the program:", err)
		return 1
	}
	defer os.RemoveAll(dir) //nolint:errcheck // what is left lies in the system's temporary directory
	binaryDir = dir
	natstest.Users = users
	natstest.Parallel(5) // each has processes of its own
	go keepRunning()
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
