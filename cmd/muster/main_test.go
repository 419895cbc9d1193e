package main

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"muster/cmd/muster/cli/clitest"
)

// muster is the whole program.
var muster = clitest.Program(command)

func TestMain(m *testing.M) { clitest.Main(m, main) }

// waitLimit bounds the waits in real time.
const waitLimit = time.Minute

// process is the program as a child process. Both of its outputs go to one pipe.
type process struct {
	cmd *exec.Cmd
	log *os.File // the reading end of the pipe
	end chan error
}

// startProcess starts a process that is killed when the test ends.
func startProcess(t *testing.T, args ...string) *process {
	t.Helper()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	p := &process{cmd: exec.Command(os.Args[0], args...), log: read, end: make(chan error, 1)}
	p.cmd.Env = append(os.Environ(), "MUSTER_TEST_MAIN=1")
	p.cmd.Stdout, p.cmd.Stderr = write, write
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	write.Close()
	go func() { p.end <- p.cmd.Wait() }()
	t.Cleanup(func() { p.cmd.Process.Kill(); read.Close() }) //nolint:errcheck // it has ended
	return p
}

// readUntil reads the process's output up to the line that contains text.
func (p *process) readUntil(t *testing.T, text string) {
	t.Helper()
	if err := p.log.SetReadDeadline(time.Now().Add(waitLimit)); err != nil {
		t.Fatal(err)
	}
	output := ""
	for in := bufio.NewReader(p.log); !strings.Contains(output, text); {
		line, err := in.ReadString('\n')
		output += line
		if err != nil {
			t.Fatalf("%v before it printed %q; output:\n%s", err, text, output)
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
	case err := <-p.end:
		if err != nil {
			t.Errorf("muster %s after %v: %v", p.cmd.Args[1], s, err)
		}
	case <-time.After(waitLimit):
		t.Errorf("muster %s still runs after %v", p.cmd.Args[1], s)
	}
}
