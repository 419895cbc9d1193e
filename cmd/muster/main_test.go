package main

import (
	"bufio"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"muster/cmd/muster/cli/clitest"
)

// muster runs the complete muster command line inside the test process.
var muster = clitest.Program(command)

func TestMain(m *testing.M) { clitest.Main(m, main) }

// waitTimeout bounds each wait in tests that run in real time.
const waitTimeout = time.Minute

// process is muster running as a child process. Its standard output and standard error share one
// pipe.
type process struct {
	cmd    *exec.Cmd
	log    *os.File   // the reading end of the pipe
	exited chan error // receives the result of cmd.Wait
}

// startProcess runs muster with args in a child process that is killed when the test ends. The
// child is this test binary: MUSTER_TEST_MAIN=1 makes TestMain call main instead of running tests.
func startProcess(t *testing.T, args ...string) *process {
	t.Helper()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	p := &process{cmd: exec.Command(os.Args[0], args...), log: read, exited: make(chan error, 1)}
	p.cmd.Env = append(os.Environ(), "MUSTER_TEST_MAIN=1")
	p.cmd.Stdout, p.cmd.Stderr = write, write
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	write.Close()
	go func() { p.exited <- p.cmd.Wait() }()
	t.Cleanup(func() { p.cmd.Process.Kill(); read.Close() }) //nolint:errcheck // the process may have exited already
	return p
}

// readUntil reads the process's output up to the line that contains text.
func (p *process) readUntil(t *testing.T, text string) {
	t.Helper()
	if err := p.log.SetReadDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	output := ""
	for in := bufio.NewReader(p.log); !strings.Contains(output, text); {
		line, err := in.ReadString('\n')
		output += line
		if err != nil {
			t.Fatalf("read output while waiting for %q: %v; output so far:\n%s", text, err, output)
		}
	}
}

// stopWith sends a signal and expects exit code 0.
func (p *process) stopWith(t *testing.T, s os.Signal) {
	t.Helper()
	if err := p.cmd.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-p.exited:
		if err != nil {
			t.Errorf("muster %s after %v: %v", p.cmd.Args[1], s, err)
		}
	case <-time.After(waitTimeout):
		t.Errorf("muster %s still runs after %v", p.cmd.Args[1], s)
	}
}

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
