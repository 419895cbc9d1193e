package acceptance

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"muster/internal/network"
	"muster/internal/testing/logs"
	"muster/runtime/natstest"
)

// startLimit is how long muster may take to become ready on two busy cores under the race detector.
// Tests also use it as their default timeout.
const startLimit = 30 * time.Second

// program is one run of a muster command. In real time it is a child process; in fake time (see
// natstest.FakeTime) it is a goroutine. It is killed when the test ends. Some helpers replace cmd
// to run another executable.
type program struct {
	t          testing.TB
	cmd        *exec.Cmd
	out, err   *syncBuffer // captured stdout and stderr
	exited     chan struct{}
	exitCode   int // set before exited is closed; -1 if a signal ended it
	sendSignal func(syscall.Signal)

	// checkPermissions is set if the program connects as replicaUser, which has only the
	// permissions that `muster perms` generates. A permissions violation in its log then fails the
	// test.
	checkPermissions bool
}

// syncBuffer is a bytes.Buffer that is safe for concurrent use.
type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (o *syncBuffer) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(b)
}

func (o *syncBuffer) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.String()
}

// launch starts muster with the given arguments and does not wait for it to become ready.
func launch(t testing.TB, args ...string) *program {
	t.Helper()
	p := newProgram(t, args...)
	p.start()
	return p
}

// newProgram prepares a muster command without starting it. For `serve --nats URL` without
// --context, it adds the credentials of replicaUser to the URL, and --replicas if the URL belongs
// to a test cluster.
func newProgram(t testing.TB, args ...string) *program {
	checkPermissions := false
	// A server without authentication ignores the credentials.
	if i := slices.Index(args, "--nats"); i > 0 && args[0] == "serve" && !slices.Contains(args, "--context") {
		args = slices.Clone(args)
		if copies := natstest.Copies(args[i+1], 1); copies > 1 {
			args = append(args, "--replicas", strconv.Itoa(copies))
		}
		args[i+1] = strings.ReplaceAll(args[i+1], "nats://", "nats://"+replicaUser+":"+replicaPassword+"@")
		checkPermissions = true
	}
	p := &program{t: t, checkPermissions: checkPermissions, cmd: exec.Command(binaryPath(), args...), out: &syncBuffer{}, err: &syncBuffer{}, exited: make(chan struct{})}
	// otherwise a race-enabled binary sleeps for 1 s at exit
	p.cmd.Env = append(os.Environ(), "GORACE=atexit_sleep_ms=0")
	p.cmd.Stdout, p.cmd.Stderr = p.out, p.err
	return p
}

// start runs the program and registers its cleanup. The network is replaced exactly when the test
// runs in fake time.
func (p *program) start() {
	p.t.Helper()
	if network.Replaced() {
		p.startInProcess()
	} else if err := p.startProcess(); err != nil {
		p.t.Fatalf("start %v: %v", p, err)
	}
	p.t.Cleanup(p.killAndCheckLog)
}

func (p *program) startProcess() error {
	musterBinary()
	if err := p.cmd.Start(); err != nil {
		return err
	}
	p.sendSignal = func(s syscall.Signal) { _ = p.cmd.Process.Signal(s) } // it may have exited already
	go func() {
		_ = p.cmd.Wait() // the exit code is read from ProcessState
		p.exitCode = p.cmd.ProcessState.ExitCode()
		close(p.exited)
	}()
	return nil
}

// serveProcess runs `muster serve` and waits until it is ready.
func serveProcess(t testing.TB, url string, args ...string) *program {
	t.Helper()
	p := launch(t, append([]string{"serve", "--nats", url, "--http", "127.0.0.1:0"}, args...)...)
	p.waitReady()
	return p
}

// killAndCheckLog kills the program if it is still running. It fails the test if stderr shows a
// data race, a crash or an unexpected permissions violation, and logs the output if the test has
// failed.
func (p *program) killAndCheckLog() {
	p.signal(syscall.SIGKILL)
	<-p.exited
	text := p.err.String()
	for _, bad := range []string{"DATA RACE", "panic:", "goroutine stack exceeds", "fatal error:"} {
		if strings.Contains(text, bad) {
			p.t.Errorf("%v logged %q", p, bad)
		}
	}
	for line := range strings.Lines(text) {
		// Two violations are expected. A restarted server has forgotten which inboxes the replica
		// may reply to, and natstest pauses JetStream by mapping its API to _NATSTEST.PAUSED.
		if p.checkPermissions && strings.Contains(line, "permissions violation") && !strings.Contains(line, `Publish to \"_INBOX.`) &&
			!strings.Contains(line, "_NATSTEST.PAUSED.") {
			p.t.Errorf("%v lacks a permission: %s", p, line)
		}
	}
	logs.Keep(p.t, fmt.Sprintf("%v exited with code %d", p, p.exitCode), p.out.String()+text)
}

func (p *program) String() string { return "muster " + strings.Join(p.cmd.Args[1:], " ") }

// tail returns the last n bytes of s, with an ellipsis if it truncated s.
func tail(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return "…" + s[len(s)-n:]
}

// signal sends a signal to the program, unless it has already exited.
func (p *program) signal(s syscall.Signal) {
	select {
	case <-p.exited:
	default:
		p.sendSignal(s)
	}
}

// freeze sends SIGSTOP and waits until all threads of the process have stopped. On a busy machine
// they keep running for a while after the signal is sent. SIGCONT resumes the process.
func (p *program) freeze() {
	p.t.Helper()
	p.signal(syscall.SIGSTOP)
	var status syscall.WaitStatus
	for {
		_, err := syscall.Wait4(p.cmd.Process.Pid, &status, syscall.WUNTRACED, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case err != nil || !status.Stopped():
			p.t.Errorf("process %d did not stop: status %v, %v", p.cmd.Process.Pid, status, err)
			return
		default:
			return
		}
	}
}

// waitExit waits for the program to exit and returns its exit code, or -1 if a signal killed it.
func (p *program) waitExit(limit time.Duration) int {
	p.t.Helper()
	natstest.Eventually(p.t, limit, "muster "+strings.Join(p.cmd.Args[1:], " ")+" exits", func() bool { return !p.running() })
	return p.exitCode
}

func (p *program) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

var readyLine = regexp.MustCompile(`(?m)^ready nats=((?:nats|tls)://\S+) http=(http://\S+)(?: dns=(\S+))?$`)

// waitReady waits for the ready line on standard output and returns the addresses in it.
func (p *program) waitReady() (nats, http string) {
	p.t.Helper()
	natstest.Eventually(p.t, startLimit, "the program is ready or exits", func() bool {
		return readyLine.MatchString(p.out.String()) || !p.running()
	})
	m := readyLine.FindStringSubmatch(p.out.String())
	if m == nil {
		p.t.Fatalf("muster %s exited before it was ready", strings.Join(p.cmd.Args[1:], " "))
	}
	return m[1], m[2]
}

var httpLine = regexp.MustCompile(`msg=http address=(\S+)`)

// httpURL returns the base URL of the program's HTTP server. It reads the log, so it works before
// the program is ready.
func (p *program) httpURL() string {
	p.t.Helper()
	var m []string
	natstest.Eventually(p.t, startLimit, "the log names the HTTP address", func() bool {
		m = httpLine.FindStringSubmatch(p.err.String())
		return m != nil
	})
	return "http://" + m[1]
}

// get fetches a path of the process's HTTP server.
func (p *program) get(path string) (status int, body string) {
	p.t.Helper()
	return fetch(p.t, p.httpURL()+path)
}

func fetch(t testing.TB, url string) (status int, body string) {
	t.Helper()
	c := http.Client{Timeout: startLimit, Transport: &http.Transport{DialContext: network.Dial, DisableKeepAlives: true}}
	r, err := c.Get(url)
	if err != nil {
		t.Fatalf("GET %s: %v", url, err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatalf("GET %s: %v", url, err)
	}
	return r.StatusCode, string(b)
}

// readLines returns the non-empty lines of a file, or none if the file does not exist.
func readLines(t testing.TB, file string) []string {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return strings.FieldsFunc(string(b), func(r rune) bool { return r == '\n' })
}

var ingressLine = regexp.MustCompile(`(?m)^ingress=(\S+)$`)

// ingressURL waits until the program is ready, and returns the URL of its ingress.
func (p *program) ingressURL() string {
	p.t.Helper()
	p.waitReady()
	return ingressLine.FindStringSubmatch(p.out.String())[1]
}
