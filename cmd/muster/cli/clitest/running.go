package clitest

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"muster/cmd/muster/cli"
	"muster/internal/testing/logs"
	"muster/runtime/natstest"
)

// waitTimeout limits how long Stop, Ready and InSync wait. It is generous because the test machine
// may be busy.
const waitTimeout = time.Minute

// Running is a command that a test has started in the background with [Program.Start].
type Running struct {
	Out, Err Output             // standard output and standard error so far
	Code     chan int           // holds the exit code once the command has exited
	cancel   context.CancelFunc // requests a graceful stop, like SIGTERM
}

// Start runs a muster command in a goroutine of the test process. The command is stopped at the end
// of the test if it is still running.
func (p Program) Start(t *testing.T, args ...string) *Running {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	r := &Running{cancel: cancel, Code: make(chan int, 1)}
	go func() { r.Code <- p(ctx, args, cli.Streams{In: strings.NewReader(""), Out: &r.Out, Err: &r.Err}) }()
	t.Cleanup(func() { logs.Keep(t, "muster "+strings.Join(args, " "), r.Err.String()) })
	t.Cleanup(func() { r.Stop(t) })
	return r
}

// Stop stops the command gracefully and returns its exit code.
func (r *Running) Stop(t *testing.T) int {
	t.Helper()
	r.cancel()
	return r.Wait(t, waitTimeout)
}

// Wait waits for the command to exit and returns its exit code. After limit it fails the test and
// returns -1.
func (r *Running) Wait(t *testing.T, limit time.Duration) int {
	t.Helper()
	select {
	case code := <-r.Code:
		r.Code <- code // put it back for later calls
		return code
	case <-time.After(limit):
		t.Errorf("the command is still running after %v; standard output:\n%sstandard error:\n%s", limit, &r.Out, &r.Err)
		return -1
	}
}

var readyLine = regexp.MustCompile(`(?m)^ready nats=(\S+) http=(\S+)(?: \w+=\S+)*$`)

// Ready waits until a daemon prints its "ready" line, and returns the NATS and HTTP addresses in
// that line.
func (r *Running) Ready(t *testing.T) (nats, http string) {
	t.Helper()
	var m []string
	natstest.Eventually(t, waitTimeout, "the ready line on standard output", func() bool {
		m = readyLine.FindStringSubmatch(r.Out.String())
		return m != nil || len(r.Code) > 0
	})
	if m == nil {
		t.Fatalf("the command exited with %d before it was ready; standard error:\n%s", <-r.Code, &r.Err)
	}
	return m[1], m[2]
}

// Serve starts `muster serve` on the NATS server at url, and waits until it is ready.
func (p Program) Serve(t *testing.T, url string) {
	t.Helper()
	p.Start(t, "serve", "--nats", url, "--http", "127.0.0.1:0").Ready(t)
}

// InSync waits until a hive is in sync. flags are passed to `muster call`.
func (p Program) InSync(t *testing.T, hive string, flags ...string) {
	t.Helper()
	natstest.Eventually(t, waitTimeout, "hive "+hive+" in sync", func() bool {
		var status struct {
			InSync bool `json:"in_sync"`
		}
		r := p.Run(append([]string{"call", "declare.status." + hive}, flags...)...)
		return r.Code == cli.OK && json.Unmarshal([]byte(r.Out), &status) == nil && status.InSync
	})
}

// Main runs a package's tests, isolated from the user's environment variables and NATS contexts.
// Call it from TestMain.
//
// Some tests, and `muster bench`, execute the test binary as if it were muster: with
// MUSTER_TEST_MAIN set, or with "bench" as the first argument. Main then calls program, which must
// exit the process, as the real main function does. program may be nil if no test needs this.
func Main(m *testing.M, program func()) {
	if len(os.Args) > 1 && os.Args[1] == "bench" || os.Getenv("MUSTER_TEST_MAIN") != "" {
		program()
	}
	home, err := os.MkdirTemp("", "muster-test-home")
	if err != nil {
		panic(err)
	}
	if err := errors.Join(unsetInherited(), os.Setenv("XDG_CONFIG_HOME", home)); err != nil {
		panic(err)
	}
	natstest.Parallel(8) // the default of -test.parallel
	code := m.Run()
	if err := os.RemoveAll(home); err != nil {
		panic(err)
	}
	os.Exit(code)
}

// configVariable matches the names of environment variables that affect muster commands.
var configVariable = regexp.MustCompile(`^((NATS|MUSTER|OTEL)_.*|COLUMNS|NOTIFY_SOCKET|NO_COLOR|TERM)$`)

// unsetInherited removes the variables that match configVariable from the environment of the test
// process.
func unsetInherited() (err error) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); configVariable.MatchString(name) {
			err = errors.Join(err, os.Unsetenv(name))
		}
	}
	return err
}
