// Package acceptance holds Muster's end-to-end tests. They check the documented behaviour against
// real NATS servers, which they stop, kill and partition.
//
// Most tests run in fake time ([natstest.FakeTime]): the clock is simulated, the network is in
// memory, and muster commands run on goroutines. Tests of signals, child processes and clusters run
// the built binary in real time.
//
// # Subjects
//
// A file's prefix names its subject. The subjects share one package, because each further package
// would link its own test binary and build muster again.
//
//	app_       apps, with their files, secrets and logs
//	cli_       commands, exit codes, prompts and completion
//	contract_  rules for every op: names, error codes, schemas and the Go client
//	declare_   declarations: concurrent writers, retries, limits and undo
//	events_    one event per revision
//	fleet_     views of the whole fleet, the board, and capacity
//	fn_        custom functions
//	harness_   fixtures that several subjects share
//	hive_      the hive process, its hooks and its runner
//	manual_    the commands and recipes of the manual
//	perms_     NATS permissions, account boundaries and caller identity
//	rack_      joins, membership changes and sleds
//	released_  compatibility with releases of Muster and nats-server
//	replica_   `muster serve`: lifecycle, preferred writer, overload, storage and telemetry
//	resolve_   services, leases and DNS
//	rollout_   rollouts and rollbacks
//	server_    `muster server`: enrolment, clusters, disks, backups and systemd
//	soak_      the fault suites that can run for an hour, and their models
//	trigger_   triggers and dead letters
//
// A file with "harness" after its prefix holds fixtures for that subject.
//
// # Where to start
//
// A typical test starts a server with [natstest.Start], starts a replica with serveProcess, and
// sends requests with mustRequest. Read the harness in this order:
//
//   - harness_main_test.go: TestMain and the default NATS users.
//   - harness_build_test.go: builds muster and other programs, once.
//   - harness_program_test.go: runs a muster command and captures its output.
//   - harness_request_test.go: sends requests and validates the format of every reply.
//   - harness_replica_test.go: serves one function inside the test process, under its own name, so
//     that a test can choose the replica that handles a request.
//   - harness_bucket_test.go: reads and writes KV buckets directly.
//
// # Tiers
//
// By default only the quick tests run. Package muster/internal/testing/tier says how to add the rest.
package acceptance

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/server/builtin"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestMain(m *testing.M) {
	if os.Getenv(natsServerEnv) != "" {
		runNATSServer()
	}
	os.Exit(runTests(m))
}

// natsServerEnv is the environment variable that makes the test binary act as nats-server, so that
// tests can run a server as a separate process.
const natsServerEnv = "MUSTER_TEST_NATS_SERVER"

// runNATSServer runs nats-server with the arguments of this process, and exits.
func runNATSServer() {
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

// runTests sets up the environment that all tests share, runs them, and returns the exit code.
func runTests(m *testing.M) int {
	dir, err := os.MkdirTemp("", "whole-product-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "make a directory for the program:", err)
		return 1
	}
	defer os.RemoveAll(dir) //nolint:errcheck // leftovers are in the system's temporary directory
	binaryDir = dir
	if err := isolate(filepath.Join(dir, "config")); err != nil {
		fmt.Fprintln(os.Stderr, "reset the environment:", err)
		return 1
	}
	natstest.Users = defaultUsers
	natstest.Parallel(5) // the tests mostly wait, and each has its own processes
	return m.Run()
}

// replicaUser is the NATS user that `muster serve` connects as by default. It has exactly the
// permissions that `muster perms` generates, so every test also checks that they are sufficient.
const replicaUser, replicaPassword = "function.all", "served"

// defaultUsers returns the users of a test server that has no user configuration of its own: an
// unrestricted user for the test's connections, and replicaUser.
func defaultUsers() []*server.User {
	p := runtime.PermissionsOf(builtin.Values(), wire.Inbox(replicaUser))
	return []*server.User{
		{Username: "anybody", Password: "may do everything"},
		{Username: replicaUser, Password: replicaPassword, Permissions: &server.Permissions{
			Publish:   &server.SubjectPermission{Allow: p.Publish},
			Subscribe: &server.SubjectPermission{Allow: p.Subscribe},
			Response:  &server.ResponsePermission{MaxMsgs: 1, Expires: runtime.AnswerWithin},
		}},
	}
}
