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
	"muster/runtime/natstest"
)

// waitLimit bounds every wait. It is generous because the machine may be busy.
const waitLimit = time.Minute

// Running is a command that runs until it is stopped.
type Running struct {
	Out, Err Output
	Code     chan int
	ask      context.CancelFunc // asks it to stop, as the first signal does
}

// Start starts a command that is stopped when the test ends, if it was not before.
func (p Program) Start(t *testing.T, args ...string) *Running {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	r := &Running{ask: cancel, Code: make(chan int, 1)}
	go func() { r.Code <- p(ctx, args, cli.Streams{In: strings.NewReader(""), Out: &r.Out, Err: &r.Err}) }()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("muster %s: standard error:\n%s", strings.Join(args, " "), &r.Err)
		}
	})
	t.Cleanup(func() { r.Stop(t) })
	return r
}

// Stop asks it to stop and returns its exit code.
func (r *Running) Stop(t *testing.T) int {
	t.Helper()
	r.ask()
	return r.Wait(t, waitLimit)
}

// Wait returns its exit code once it has ended.
func (r *Running) Wait(t *testing.T, limit time.Duration) int {
	t.Helper()
	select {
	case code := <-r.Code:
		r.Code <- code
		return code
	case <-time.After(limit):
		t.Errorf("it still runs after %v; standard output:\n%sstandard error:\n%s", limit, &r.Out, &r.Err)
		return -1
	}
}

var readyLine = regexp.MustCompile(`(?m)^ready nats=(\S+) http=(\S+)(?: \w+=\S+)*$`)

// Ready waits for the line that says so and returns the addresses in it.
func (r *Running) Ready(t *testing.T) (nats, http string) {
	t.Helper()
	var m []string
	natstest.Eventually(t, waitLimit, "a line that says ready on standard output", func() bool {
		m = readyLine.FindStringSubmatch(r.Out.String())
		return m != nil || len(r.Code) > 0
	})
	if m == nil {
		t.Fatalf("it ended with %d before it was ready; standard error:\n%s", <-r.Code, &r.Err)
	}
	return m[1], m[2]
}

// Serve starts the functions on a NATS, and returns once they answer.
func (p Program) Serve(t *testing.T, url string) {
	t.Helper()
	p.Start(t, "serve", "--nats", url, "--http", "127.0.0.1:0").Ready(t)
}

// InSync waits until a hive reports what is declared.
func (p Program) InSync(t *testing.T, hive string, flags ...string) {
	t.Helper()
	natstest.Eventually(t, waitLimit, "hive "+hive+" in sync", func() bool {
		var status struct {
			InSync bool `json:"in_sync"`
		}
		r := p.Run(append([]string{"call", "declare.status." + hive}, flags...)...)
		return r.Code == cli.OK && json.Unmarshal([]byte(r.Out), &status) == nil && status.InSync
	})
}

// Main runs a package's tests, isolated from the user's variables and NATS contexts. If the test
// binary was started in place of muster, by a test or by the bench, Main calls program instead.
// program may be nil if no test does that.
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
	natstest.Parallel(8)
	code := m.Run()
	if err := os.RemoveAll(home); err != nil {
		panic(err)
	}
	os.Exit(code)
}

// setting matches the variables that change what a command does.
var setting = regexp.MustCompile(`^((NATS|MUSTER|OTEL)_.*|COLUMNS|NO_COLOR|TERM)$`)

func unsetInherited() (err error) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); setting.MatchString(name) {
			err = errors.Join(err, os.Unsetenv(name))
		}
	}
	return err
}
