package main

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/cli/clitest"
	"muster/runtime/natstest"
)

// runWithStdout runs muster in a child process with the given standard output, and returns its exit
// code and standard error.
func runWithStdout(t *testing.T, stdout *os.File, args ...string) (code int, stderr string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), "MUSTER_TEST_MAIN=1")
	var errOutput clitest.Output
	cmd.Stdout, cmd.Stderr = stdout, &errOutput
	_ = cmd.Run() // the exit code is read from ProcessState
	return cmd.ProcessState.ExitCode(), errOutput.String()
}

// A command's output may be the only copy of a lease ID, a dead letter or a user's permissions, so
// a failure to write the output must be reported.
func TestStdout_FailedWriteIsAFault(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer full.Close()
		node := natstest.Start(t)
		muster.Serve(t, node.URL())
		if r := muster.Run("call", "declare.set.h1.atlas", `{"state":"up"}`, "--nats", node.URL()); r.Code != cli.OK {
			t.Fatalf("%+v", r)
		}
		for _, args := range [][]string{
			{"--help"}, {"--version"}, {"call", "--help"}, {"asyncapi"}, {"perms"}, {"perms", "--out", t.TempDir()}, {"topology"},
			{"topology", "--format", "nack"},
			{"call", "resolve.register.web.w1", `{"address":"127.0.0.1:80"}`, "--nats", node.URL()},
			{"call", "declare.view.h1", `{"none":1}`, "--nats", node.URL()}, // the error reply cannot be printed either
			{"watch", "hive", "h1", "--nats", node.URL()}, {"watch", "rack", "r1", "--nats", node.URL()}, {"watch", "service", "web", "--nats", node.URL()},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			var errs clitest.Output
			code := muster(ctx, args, cli.Streams{Out: full, Err: &errs})
			if ctx.Err() != nil {
				t.Errorf("muster %s > /dev/full does not exit", strings.Join(args, " "))
			}
			cancel()
			stderr := errs.String()
			if code != cli.Fault || strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, "no space left on device") {
				t.Errorf("muster %s > /dev/full: exit %d and %q", strings.Join(args, " "), code, stderr)
			}
		}
	})
}

func TestStdout_BrokenPipeFailsSilently(t *testing.T) {
	t.Parallel()
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer write.Close()
	read.Close()
	natstest.Eventually(t, waitTimeout, "the pipe has no reader", func() bool { // a process that is starting may still hold a copy of the read end
		_, err := write.WriteString("\n")
		return err != nil
	})
	for _, command := range []string{"asyncapi", "perms", "--help"} {
		if code, stderr := runWithStdout(t, write, command); code == cli.OK || stderr != "" { // it died of SIGPIPE, as cat does
			t.Errorf("muster %s: exit %d and %q", command, code, stderr)
		}
	}
}
