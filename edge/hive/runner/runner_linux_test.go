package runner

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"muster/edge/hook"
	"muster/edge/internal/process"
	"muster/internal/testing/tier"
	"muster/wire"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fixture is a runner with one agent, named "a".
type fixture struct {
	*Runner
	t *testing.T
}

func newFixture(t *testing.T) *fixture {
	r := &fixture{t: t}
	r.open(t.TempDir())
	t.Cleanup(func() {
		r.Demo = true // makes Close stop the agent
		r.Close()
	})
	return r
}

func (r *fixture) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *fixture) open(dir string) (found []Adopted) {
	var err error
	r.Runner, found, err = Open(Options{Hive: "h1", Dir: dir, Configs: true, Log: slog.New(slog.DiscardHandler)})
	r.must(err)
	return found
}

// tryApply applies a state and config to the agent and returns the error.
func (r *fixture) tryApply(state wire.State, config string) error {
	return r.Apply(r.t.Context(), Request{Agent: "a", State: state, Config: config, Revision: 7})
}

// apply applies a state and config, and returns the agent's main process, or zero if it has none.
func (r *fixture) apply(state wire.State, config string) process.ID {
	r.t.Helper()
	r.must(r.tryApply(state, config))
	if s := r.agent("a").current.Load(); s != nil {
		return s.Leader
	}
	return process.ID{}
}

// eventually fails the test unless cond becomes true within 30 seconds.
func (r *fixture) eventually(description string, cond func() bool) {
	r.t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			r.t.Fatal("timed out waiting until " + description)
		}
	}
}

// waitForFile waits for a complete line in a file in the agent's directory, and returns the
// contents.
func (r *fixture) waitForFile(file string) string {
	r.t.Helper()
	var text []byte
	r.eventually("the agent writes "+file, func() bool {
		text, _ = os.ReadFile(filepath.Join(r.workDir("a"), file))
		return strings.HasSuffix(string(text), "\n")
	})
	return strings.TrimSpace(string(text))
}

// child returns the process whose pid the agent writes to the file "child".
func (r *fixture) child() process.ID {
	pid, _ := strconv.Atoi(r.waitForFile("child"))
	s, err := process.ReadStat(pid)
	r.must(err)
	return s.ID
}

// waitForExit waits for the agent to exit and returns the reason.
func (r *fixture) waitForExit() string {
	r.t.Helper()
	var end *Exit
	r.eventually("the exit is reported", func() bool { end = r.TakeExit("a"); return end != nil })
	return end.Why
}

// checkHealth runs a health check and returns "passed", "failed" or "inconclusive".
func (r *fixture) checkHealth(state wire.State) string {
	err := r.Check(r.t.Context(), "a", state)
	if _, failed := errors.AsType[hook.CheckFailure](err); failed {
		return "failed"
	} else if err != nil {
		return "inconclusive"
	}
	return "passed"
}

// script returns a config that runs a shell script and has the given additional JSON fields.
func script(text string, fields ...string) string {
	return fmt.Sprintf(`{%s"command":["sh","-c",%q]}`, strings.Join(append(fields, ""), ","), text)
}

func frozen(p process.ID) func() bool {
	return func() bool { s, _ := p.Stat(); return s.Stopped }
}

const (
	sleeps = "exec sleep 600"
	// family is a script whose child is in its own process group, which timeout creates.
	family = `timeout 600 sh -c 'echo $$ >child; exec sleep 600' & wait`
)

func TestApply_AffectsTheWholeSession(t *testing.T) {
	t.Parallel()
	r, config := newFixture(t), script(`trap 'echo >signalled; exit' TERM; `+family)
	if r.apply(wire.Paused, config).PID != 0 || r.checkHealth(wire.Paused) != "passed" {
		t.Fatal("pausing a stopped agent starts a process, or fails the check")
	}
	first, child := r.apply(wire.Up, config), r.child()
	r.apply(wire.Paused, config)
	r.eventually("all processes are frozen", func() bool { return frozen(first)() && frozen(child)() && r.checkHealth(wire.Paused) == "passed" })
	r.must(syscall.Kill(child.PID, syscall.SIGCONT))
	if r.checkHealth(wire.Paused) != "failed" || r.checkHealth(wire.Up) != "failed" {
		t.Error("a partly frozen agent passes a check")
	}
	r.must(r.Apply(t.Context(), Request{Agent: "a", State: wire.Up, Config: config, Unwell: true}))
	if first.Gone() || r.checkHealth(wire.Up) != "passed" {
		t.Error("the frozen process was not resumed")
	}
	r.apply(wire.Paused, config)
	r.apply(wire.Offline, config)
	if r.waitForFile("signalled"); !first.Gone() || !child.Gone() || r.TakeExit("a") != nil {
		t.Error("offline leaves a process, or counts as an unexpected exit")
	}
	named := t.TempDir()
	r.apply(wire.Destroyed, script(sleeps, `"dir":"`+named+`"`))
	if left, _ := filepath.Glob(r.Dir + "/*/*"); len(left) > 0 {
		t.Errorf("destroyed leaves %v", left)
	}
	_, err := os.Stat(named)
	r.must(err)
}

func TestApply_RestartsOnlyIfTheConfigRequiresIt(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	first := r.apply(wire.Up, script(sleeps))
	if r.apply(wire.Up, script(sleeps, `"check":{"command":["true"]}`, `"service":{}`)) != first {
		t.Error("a change of check or service restarts the process")
	}
	if r.tryApply(wire.Up, `{"command":"sleep"}`) == nil || first.Gone() {
		t.Error("an invalid config is applied")
	}
	second := r.apply(wire.Up, script(sleeps, `"version":2`))
	if !first.Gone() || second.Gone() {
		t.Error("a new config does not restart the process")
	}
	if r.apply(wire.Up, `{"version":2}`); !second.Gone() || r.HasCommand("a") || r.Running("a") {
		t.Error("a process runs although the config has no command")
	}
}

func TestApply_SetsDirectoryAndEnvironment(t *testing.T) {
	t.Setenv("NATS_PASSWORD", "secret")
	t.Setenv("KEPT", "kept")
	r, dir := newFixture(t), t.TempDir()
	r.must(os.Symlink("/bin/sh", dir+"/mine"))
	r.apply(wire.Up, `{"command":["./mine","-c","echo \"$(pwd) $KEPT $NATS_PASSWORD$A $MUSTER_AGENT\"; exit 3"],"env":{"A":"$b"},"dir":"`+dir+`"}`)
	if got, want := r.waitForExit(), "exit status 3: "+dir+" kept $b a"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if r.apply(wire.Up, script("exit 0")); r.waitForExit() != "exit status 0" {
		t.Error("the exit quotes the previous run's output")
	}
	if r.apply(wire.Up, script(sleeps, `"check":{"command":["sh","-c","test \"$NATS_PASSWORD$KEPT\" = 'kept'"]}`)); r.checkHealth(wire.Up) != "passed" {
		t.Error("the check's environment differs from the agent's")
	}
}

func TestApply_RejectsConfigsThatCannotRun(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	for config, want := range map[string]string{
		`{"command":["./nothing"]}`: "no such file", `{"command":["no-such-program"]}`: "not found", `{"command":[]}`: "config.command",
		script(sleeps, `"dir":"/no/where"`): "/no/where", script(sleeps, `"dir":"here"`): "absolute", script(sleeps, `"env":{"A":[]}`): "config.env",
		script(sleeps, `"env":{"A=":""}`): "config.env", script(sleeps, `"check":{"htp":""}`): "config.check", script(sleeps, `"check":{"http":":80"}`): "config.check",
	} {
		if err := r.tryApply(wire.Up, config); err == nil || !strings.Contains(err.Error(), want) || r.Running("a") {
			t.Errorf("%s: %v, want %q", config, err, want)
		}
	}
	if err := r.Apply(t.Context(), Request{Agent: "..", State: wire.Destroyed}); !errors.Is(err, errInvalidName) {
		t.Errorf("a name that escapes the store: %v", err)
	}
}

func TestExit_IsReportedAndDescendantsAreStopped(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	first, child := r.apply(wire.Up, script(`printf 'one\n\033two\377\n\n'; env -u `+process.AgentMarkVar+` `+family)), r.child()
	r.must(syscall.Kill(first.PID, syscall.SIGKILL))
	if name, why := <-r.Exits(), r.waitForExit(); name != "a" || why != "signal: killed (SIGKILL): two" {
		t.Errorf("%s: %q", name, why)
	}
	r.eventually("the child is stopped, although it has no mark", child.Gone)
}

func TestOpen_AdoptsAgents(t *testing.T) {
	t.Parallel()
	r, config := newFixture(t), script("echo hello; "+family)
	first, child := r.apply(wire.Up, config), r.child()
	for name, damage := range map[string]func(string) error{
		"intact": func(string) error { return nil }, "lost": os.Remove,
		"damaged": func(file string) error { return os.WriteFile(file, []byte(`{"rev`), 0o600) },
	} {
		r.Close()
		r.must(damage(r.stateFile("a")))
		if found := r.open(r.Dir); len(found) != 1 || found[0].Began.IsZero() || r.apply(wire.Up, config) != first {
			t.Fatalf("the state file is %s: adopted %+v, or the agent was restarted", name, found)
		}
	}
	r.Close()
	r.must(syscall.Kill(first.PID, syscall.SIGKILL))
	process.Reap(first.PID)
	if found := r.open(r.Dir); found[0] != (Adopted{Agent: "a", Revision: 7}) || r.waitForExit() != "ended: hello" {
		t.Errorf("after an exit while no hive ran: %+v", found)
	}
	r.eventually("the child is found by its mark and stopped", child.Gone)

	first = r.apply(wire.Up, script(sleeps))
	r.Close()
	r.open(r.Dir)
	r.must(syscall.Kill(first.PID, syscall.SIGKILL))
	if why := r.waitForExit(); why != "ended" { // the process has not been reaped
		t.Errorf("a zombie: %q", why)
	}
}

func TestOpen_NeverSignalsAnUnrelatedProcess(t *testing.T) {
	t.Parallel()
	r, unrelated := newFixture(t), exec.Command("sleep", "600")
	unrelated.SysProcAttr = process.NewSession(false)
	r.must(unrelated.Start())
	defer func() { _, _ = unrelated.Process.Kill(), unrelated.Wait() }()
	s, err := process.ReadStat(unrelated.Process.Pid)
	r.must(err)
	for _, n := range []savedState{{BootID: r.bootID, Leader: process.ID{PID: s.PID, Started: s.Started - 1}}, {BootID: "before", Leader: s.ID}} {
		r.Close()
		r.must(n.write(r.stateFile("a")))
		found := r.open(r.Dir)
		r.apply(wire.Paused, script(sleeps))
		r.apply(wire.Destroyed, script(sleeps))
		if !found[0].Began.IsZero() || s.Gone() || frozen(s.ID)() {
			t.Fatalf("the state file %+v matches an unrelated process", n)
		}
	}
}

func TestStop_ResumesAfterTheHiveRestarts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r, config := newFixture(t), script(`trap 'echo term >>signalled' TERM; echo >ready; while :; do sleep 0.05; done`, `"stop":{"timeout":"2s"}`)
	first := r.apply(wire.Up, config)
	r.waitForFile("ready")
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if r.Apply(ended, Request{Agent: "a", State: wire.Offline}) == nil {
		t.Fatal("an interrupted stop counts as done")
	}
	r.waitForFile("signalled")
	r.Close()
	found := r.open(r.Dir)
	if second := r.apply(wire.Up, config); !found[0].Stopping || !first.Gone() || second.Gone() || r.waitForFile("signalled") != "term" {
		t.Errorf("adopted %+v, signals %q, first process is gone: %t", found, r.waitForFile("signalled"), first.Gone())
	}
}

func TestFullDisk_AllowsAStopButNoUnrecordedStart(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	first := r.apply(wire.Up, script(sleeps))
	r.must(errors.Join(os.Remove(r.stateFile("a")), os.Symlink("/dev/full", r.stateFile("a"))))
	if r.apply(wire.Offline, ""); !first.Gone() {
		t.Error("the agent is not stopped")
	}
	err := r.tryApply(wire.Up, script("echo >began"))
	if _, absent := os.Stat(r.workDir("a") + "/began"); !errors.Is(err, syscall.ENOSPC) || absent == nil || r.Running("a") {
		t.Errorf("%v, %v", err, absent)
	}
}

func TestOutput_IsRotated(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	first := r.apply(wire.Up, script("yes x | head -c 20000000; echo >done; "+sleeps))
	r.waitForFile("done")
	o := &r.agent("a").output
	r.eventually("the log is rotated", func() bool { return o.size() <= maxLogBytes })
	r.must(syscall.Kill(first.PID, syscall.SIGTERM))
	if why, kept := r.waitForExit(), (&output{file: o.file + rotatedSuffix}).size(); !strings.HasSuffix(why, ": x") || kept != maxLogBytes {
		t.Errorf("%q, %d bytes in the older part", why, kept)
	}
}

func TestCheck_RunsTheConfiguredCheck(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		status, err := strconv.Atoi(q.URL.Path[1:])
		if err != nil {
			<-q.Context().Done()
			return
		}
		w.Header().Set("Location", "/200")
		w.WriteHeader(status)
	}))
	defer server.Close()
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0) // reserves a port without listening on it
	r.must(errors.Join(err, syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})))
	defer syscall.Close(socket)
	closed, err := syscall.Getsockname(socket)
	r.must(err)
	at := func(path string) string { return `{"http":"` + server.URL + path + `"}` }
	for check, want := range map[string]string{
		at("/204"): "passed", at("/103"): "passed", strings.Replace(at("/200"), "http:", "https:", 1): "inconclusive",
		at("/503"): "failed", at("/302"): "failed", fmt.Sprintf(`{"http":"http://127.0.0.1:%d"}`, closed.(*syscall.SockaddrInet4).Port): "failed",
		script("test -d ../a"): "passed", script("exit 1"): "failed", script("exit 2"): "inconclusive", `{"command":["true; true"]}`: "inconclusive",
	} {
		if r.apply(wire.Up, script(sleeps, `"check":`+check)); r.checkHealth(wire.Up) != want {
			t.Errorf("%s: %s, want %s", check, r.checkHealth(wire.Up), want)
		}
	}
	for _, check := range []string{at("/hangs"), script(sleeps)} {
		r.apply(wire.Up, script(sleeps, `"check":`+check))
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		err := r.Check(ctx, "a", wire.Up)
		if _, failed := errors.AsType[hook.CheckFailure](err); failed || err == nil {
			t.Errorf("%s hangs: %v", check, err)
		}
		cancel()
	}
}

func FuzzParse(f *testing.F) {
	f.Add(script(sleeps, `"env":{"A":"b"}`, `"dir":"/"`, `"check":{"http":"http://a"}`))
	f.Fuzz(func(t *testing.T, text string) {
		p, err := parse(text)
		if err == nil && (!SameProcess(text, text) || p.Command != nil && p.Command[0] == "" || strings.Contains(strings.Join(environment(p.Env), ""), "\x00")) {
			t.Errorf("%+v is accepted", p)
		}
	})
}
