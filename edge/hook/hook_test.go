package hook

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
)

const (
	waitLimit  = time.Minute           // bounds every wait; generous because the machine may be busy
	shortGrace = 50 * time.Millisecond // for tests that wait for the grace period to end
)

// run runs a command and returns its output and its error text, which is "" on success.
func run(t *testing.T, c Command) (printed, problem string) {
	t.Helper()
	var out bytes.Buffer
	c.Out = &out
	if err := Run(t.Context(), c); err != nil {
		problem = err.Error()
	}
	return out.String(), problem
}

// Not parallel: a process that another test is forking holds a copy of the output pipe, which delays
// a last line without a newline until after Run has returned.
func TestRun(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "@unit")
	for name, c := range map[string]struct {
		command          Command
		printed, problem string
	}{
		"succeeds":                 {Command{Line: "echo hello"}, "hello\n", ""},
		"environment":              {Command{Line: `echo "$MUSTER_X"`, Env: []string{"MUSTER_X=7"}}, "7\n", ""},
		"the unit's socket":        {Command{Line: `echo "${NOTIFY_SOCKET-unset}"`}, "unset\n", ""},
		"standard input":           {Command{Line: "cat", Stdin: []byte("text")}, "text\n", ""},
		"no input":                 {Command{Line: "cat"}, "", ""},
		"unread input":             {Command{Line: "true", Stdin: bytes.Repeat([]byte("x"), 1<<20)}, "", ""},
		"fails silently":           {Command{Line: "exit 3"}, "", "exit status 3"},
		"stderr is the reason":     {Command{Line: "echo first >&2; echo the reason >&2; echo >&2; exit 1"}, "first\nthe reason\n\n", "exit status 1: the reason"},
		"stdout is not the reason": {Command{Line: "echo out; exit 1"}, "out\n", "exit status 1"},
		"a line without a newline": {Command{Line: "printf why >&2; exit 1"}, "why\n", "exit status 1: why"},
		"a long reason":            {Command{Line: "printf '%0300d' 0 >&2; exit 1"}, strings.Repeat("0", 300) + "\n", "exit status 1: " + strings.Repeat("0", 200)},
		"secrets":                  {Command{Line: `cat >&2; exit 1`, Stdin: []byte(`{"k":"s3cret","l":"a\"b"}`), Hide: []string{"s3cret", `a"b`, ""}}, `{"k":"[hidden]","l":"[hidden]"}` + "\n", `exit status 1: {"k":"[hidden]","l":"[hidden]"}`},
		"a secret within another":  {Command{Line: "echo key-and-more key", Hide: []string{"key", "key-and-more"}}, "[hidden] [hidden]\n", ""},
		"a secret in pieces":       {Command{Line: "printf sec; sleep 0.01; echo ret", Hide: []string{"secret"}}, "[hidden]\n", ""},
		"a line that is too long":  {Command{Line: "head -c 1100000 /dev/zero | tr '\\0' x; echo; echo after"}, "[line too long]\nafter\n", ""},
		"an unknown command":       {Command{Line: "exec ./no-such-program 2>/dev/null"}, "", "exit status 127"},
	} {
		t.Run(name, func(t *testing.T) {
			printed, problem := run(t, c.command)
			if printed != c.printed || problem != c.problem {
				t.Errorf("printed %.300q, problem %q; want %.300q, %q", printed, problem, c.printed, c.problem)
			}
		})
	}
}

func TestRun_StopsWhenCancelled(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	line := "trap 'echo ended > " + filepath.Join(dir, "ended") + "; exit 1' TERM; : > " + filepath.Join(dir, "runs") + "; while :; do sleep 0.01; done"
	go func() { done <- Run(ctx, Command{Line: line, Out: io.Discard, grace: waitLimit}) }()
	natstest.Eventually(t, waitLimit, "the command runs", func() bool { return exists(dir, "runs") })
	cancel()
	if err := <-done; err == nil {
		t.Error("a cancelled command counts as a success")
	}
	if _, err := os.Stat(filepath.Join(dir, "ended")); err != nil {
		t.Error("the command did not get SIGTERM")
	}
}

func TestRun_KillsChildrenThatIgnoreSIGTERM(t *testing.T) {
	t.Parallel()
	held := filepath.Join(t.TempDir(), "held")
	if err := syscall.Mkfifo(held, 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		_ = Run(ctx, Command{Line: `trap "" TERM; sleep 600 >"$HELD"; exit 1`, Env: []string{"HELD=" + held}, Out: io.Discard, grace: shortGrace})
	}()
	f, err := os.Open(held) // blocks until the child has opened the other end
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	cancel()
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		if n, err := f.Read(make([]byte, 1)); n > 0 || err == nil { // returns once the child has exited
			t.Errorf("read %d bytes", n)
		}
	}()
	select {
	case <-gone:
	case <-time.After(waitLimit):
		t.Error("the child is still running")
	}
}

// The command's shell dies of SIGTERM at once. Its foreground child, whose output is redirected,
// still gets the grace period.
func TestRun_GivesChildrenTheGracePeriod(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	const installer = `trap "sleep 0.2; : >clean; exit" TERM; : >runs; while :; do sleep 0.01; done`
	line := "cd " + dir + "; sh -c '" + installer + "' >log 2>&1; exit 1"
	go func() { done <- Run(ctx, Command{Line: line, Out: io.Discard, grace: waitLimit / 2}) }()
	natstest.Eventually(t, waitLimit, "the command runs", func() bool { return exists(dir, "runs") })
	cancel()
	if err := <-done; err == nil {
		t.Error("a cancelled command counts as a success")
	}
	if !exists(dir, "clean") {
		t.Error("the child was killed early, or Run did not wait for it")
	}
}

// leaveInBackground runs a command that leaves a background process, which must keep appending to
// the file "beats". checkAlive waits for that file to grow, and returns how many bytes of output
// were forwarded during the wait.
func leaveInBackground(t *testing.T, ctx context.Context, grace time.Duration, process string) (checkAlive func(when string) int) {
	t.Helper()
	dir, out := t.TempDir(), &syncBuffer{}
	line := "cd " + dir + "; sh -c '" + process + "' & echo $! >pid"
	done := make(chan error, 1)
	go func() { done <- Run(ctx, Command{Line: line, Out: out, grace: grace}) }()
	select {
	case err := <-done:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(waitLimit):
		t.Error("Run waits for the background process")
	}
	early := len(out.String()) // all output is forwarded until the command's exit is noticed

	// on stdout, the pid would be mixed with the process's output
	written, err := os.ReadFile(filepath.Join(dir, "pid"))
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(written)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Error(err)
		}
	})
	size := func() int64 {
		s, err := os.Stat(filepath.Join(dir, "beats"))
		if err != nil {
			return 0
		}
		return s.Size()
	}
	return func(when string) int {
		t.Helper()
		before, printed := size(), len(out.String())
		natstest.Eventually(t, waitLimit, "the background process is alive "+when, func() bool { return size() > before+20 })
		if n := len(out.String()) - early; n > 4*pipeSize {
			t.Errorf("%d bytes of its output are forwarded", n)
		}
		return len(out.String()) - printed
	}
}

// syncBuffer is a buffer that may be read while it is written.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *syncBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *syncBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// A command succeeds as soon as its main process does. Its background processes survive the context
// and can keep printing, but their output is forwarded only for the grace period.
func TestRun_LeavesBackgroundProcessesRunning(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	checkAlive := leaveInBackground(t, ctx, shortGrace, "while echo alive; do echo x >>beats; sleep 0.01; done")
	cancel()
	checkAlive("when the context ends")
	natstest.Eventually(t, waitLimit, "its output is discarded", func() bool {
		return checkAlive("after the grace period") == 0
	})
}

// A background process neither floods the log nor dies of a full pipe. Run does not wait for it,
// however long the grace period is.
func TestRun_DrainsTheOutputOfBackgroundProcesses(t *testing.T) {
	t.Parallel()
	leaveInBackground(t, t.Context(), time.Hour, "while yes $(printf %0999d 0) | head -c 1000000; do echo x >>beats; done")("whatever it prints")
}

func exists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}
