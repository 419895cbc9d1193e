package acceptance

import (
	"bytes"
	"errors"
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
	"muster/runtime/natstest"
)

// startLimit is how long the program may take to say that it is ready, on two busy cores under the race detector.
const startLimit = 30 * time.Second

// program is one run of muster: a process of the built binary in real time, a goroutine in fake time.
// It is gone when the test ends.
type program struct {
	t        testing.TB
	cmd      *exec.Cmd
	out, err *output
	exited   chan struct{}
	exitCode int // set before exited is closed; -1 if a signal ended it
	deliver  func(syscall.Signal)

	permitted bool // it serves with what muster perms permits, and must not want more
}

// output keeps what a process writes.
type output struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(b)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.String()
}

// launch starts the program with arguments and does not wait for anything.
func launch(t testing.TB, args ...string) *program {
	t.Helper()
	p := prepare(t, args...)
	p.start()
	return p
}

// prepare makes a program that is not started yet.
func prepare(t testing.TB, args ...string) *program {
	permitted := false
	if i := slices.Index(args, "--nats"); i > 0 && args[0] == "serve" && !slices.Contains(args, "--context") { // a server without users minds no name
		args = slices.Clone(args)
		if copies := natstest.Copies(args[i+1], 1); copies > 1 {
			args = append(args, "--replicas", strconv.Itoa(copies))
		}
		args[i+1] = strings.ReplaceAll(args[i+1], "nats://", "nats://"+served+":"+servedPassword+"@")
		permitted = true
	}
	p := &program{t: t, permitted: permitted, cmd: exec.Command(binaryPath(), args...), out: &output{}, err: &output{}, exited: make(chan struct{})}
	p.cmd.Env = append(os.Environ(), "GORACE=atexit_sleep_ms=0") // else one that was built to watch for races ends a second late
	p.cmd.Stdout, p.cmd.Stderr = p.out, p.err
	return p
}

func (p *program) start() {
	p.t.Helper()
	if network.Replaced() {
		p.startInProcess()
	} else if err := p.startProcess(); err != nil {
		p.t.Fatalf("start %v: %v", p, err)
	}
	p.t.Cleanup(p.end)
}

func (p *program) startProcess() error {
	binary()
	if err := p.cmd.Start(); err != nil {
		return err
	}
	p.deliver = func(s syscall.Signal) { _ = p.cmd.Process.Signal(s) } // it may have ended just now
	go func() {
		_ = p.cmd.Wait() // ProcessState says how it ended
		p.exitCode = p.cmd.ProcessState.ExitCode()
		close(p.exited)
	}()
	return nil
}

// serveProcess starts a replica as a process of its own and returns once it is ready.
func serveProcess(t testing.TB, url string, args ...string) *program {
	t.Helper()
	p := launch(t, append([]string{"serve", "--nats", url, "--http", "127.0.0.1:0"}, args...)...)
	p.waitReady()
	return p
}

// end kills what still runs, and looks through what the process said for what no process may say.
func (p *program) end() {
	p.signal(syscall.SIGKILL)
	<-p.exited
	text := p.err.String()
	for _, bad := range []string{"DATA RACE", "panic:", "goroutine stack exceeds", "fatal error:"} {
		if strings.Contains(text, bad) {
			p.t.Errorf("%v said %q", p, bad)
		}
	}
	for line := range strings.Lines(text) {
		// A server that was started anew no longer knows who may be answered. natstest leads requests astray for a moment.
		if p.permitted && strings.Contains(line, "permissions violation") && !strings.Contains(line, `Publish to \"_INBOX.`) &&
			!strings.Contains(line, "_NATSTEST.PAUSED.") {
			p.t.Errorf("%v may not do all that it does: %s", p, line)
		}
	}
	if p.t.Failed() {
		p.t.Logf("%v ended with code %d and said:\n%s%s", p, p.exitCode, p.out, tail(text, 8<<10))
	}
}

func (p *program) String() string { return "muster " + strings.Join(p.cmd.Args[1:], " ") }

func tail(s string, n int) string {
	if len(s) <= n {
		return s
	}
	return "…" + s[len(s)-n:]
}

// signal sends a signal; one that is gone already does not mind.
func (p *program) signal(s syscall.Signal) {
	select {
	case <-p.exited:
	default:
		p.deliver(s)
	}
}

// stop stops the process and returns once all of its threads stand still. The signal alone only asks for that: on a busy
// machine they run on for a while.
func (p *program) stop() {
	p.t.Helper()
	p.signal(syscall.SIGSTOP)
	var status syscall.WaitStatus
	for {
		_, err := syscall.Wait4(p.cmd.Process.Pid, &status, syscall.WUNTRACED, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case err != nil || !status.Stopped():
			p.t.Errorf("process %d does not stop: status %v, %v", p.cmd.Process.Pid, status, err)
			return
		default:
			return
		}
	}
}

// waitExit returns the process's exit code, -1 for one that a signal ended.
func (p *program) waitExit(limit time.Duration) int {
	p.t.Helper()
	natstest.Eventually(p.t, limit, "muster "+strings.Join(p.cmd.Args[1:], " ")+" ends", func() bool { return !p.running() })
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

var readyLine = regexp.MustCompile(`(?m)^ready nats=(nats://\S+) http=(http://\S+)(?: dns=(\S+))?$`)

// waitReady waits for the ready line on standard output and returns the addresses in it.
func (p *program) waitReady() (nats, http string) {
	p.t.Helper()
	natstest.Eventually(p.t, startLimit, "the program says that it is ready, or ends", func() bool {
		return readyLine.MatchString(p.out.String()) || !p.running()
	})
	m := readyLine.FindStringSubmatch(p.out.String())
	if m == nil {
		p.t.Fatalf("muster %s ended before it was ready", strings.Join(p.cmd.Args[1:], " "))
	}
	return m[1], m[2]
}

var httpLine = regexp.MustCompile(`msg=http address=(\S+)`)

// httpURL is where the process serves HTTP, ready or not, by its log.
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

// lines are those of a file, none when it is not there.
func lines(t testing.TB, file string) []string {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	return strings.FieldsFunc(string(b), func(r rune) bool { return r == '\n' })
}
