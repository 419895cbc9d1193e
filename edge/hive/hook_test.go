package hive

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"muster/edge/hive/internal/plan"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestHook_SetsTheEnvironment(t *testing.T) {
	out := filepath.Join(t.TempDir(), "out")
	t.Setenv("FROM_OUTSIDE", "kept")
	t.Setenv("OUT", out)
	t.Setenv("MUSTER_STATE", "inherited")
	problem := runHook(context.Background(), io.Discard, `echo "$MUSTER_HIVE $MUSTER_AGENT $MUSTER_STATE $FROM_OUTSIDE" > "$OUT"`, "h1", plan.Action{Agent: "atlas", State: wire.Paused}, "")
	got, err := os.ReadFile(out)
	if problem != "" || err != nil || string(got) != "h1 atlas paused kept\n" {
		t.Errorf("problem %q, the command saw %q, %v", problem, got, err)
	}
}

func TestHook_PassesTheConfigOnStdin(t *testing.T) {
	for config, want := range map[string]string{"": "{}", `{"port":8080}`: `{"port":8080}`} {
		var out bytes.Buffer
		if problem := runHook(context.Background(), &out, "cat", "h1", plan.Action{Agent: "a", State: wire.Up}, config); problem != "" || out.String() != want+"\n" {
			t.Errorf("config %q: problem %q, the command read %q", config, problem, out.String())
		}
	}
}

func TestHook_ErrorText(t *testing.T) {
	for name, c := range map[string]struct{ command, want string }{
		"success":                          {"true", ""},
		"success with stderr":              {"echo careful >&2", ""},
		"no output":                        {"exit 3", "exit status 3"},
		"the last line":                    {"echo one >&2; echo two >&2; exit 1", "exit status 1: two"},
		"the last line that is not empty":  {"printf 'one\\ntwo\\n\\n  \\n' >&2; exit 1", "exit status 1: two"},
		"a line without a newline":         {"printf 'one\\ntwo' >&2; exit 1", "exit status 1: two"},
		"stdout is not quoted":             {"echo out; exit 1", "exit status 1"},
		"killed":                           {"kill -9 $$", "signal: killed"},
		"no such command":                  {"exec /nowhere/at/all 2>/dev/null", "exit status 127"},
		"a long line is truncated":         {"printf '%0300d' 7 >&2; exit 1", "exit status 1: " + strings.Repeat("0", 200)},
		"long output before the last line": {"i=0; while [ $i -lt 300 ]; do echo a line of some length >&2; i=$((i+1)); done; echo end >&2; exit 1", "exit status 1: end"},
		"invalid UTF-8":                    {"printf 'a\\377b' >&2; exit 1", "exit status 1: ab"},
	} {
		if got := runHook(context.Background(), io.Discard, c.command, "h1", plan.Action{Agent: "a", State: wire.Up}, ""); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// Truncating inside a character would make the report invalid JSON.
func TestHook_TruncatesBetweenCharacters(t *testing.T) {
	for shift := range 3 {
		command := "printf '" + strings.Repeat("x", shift) + strings.Repeat("€", 100) + "' >&2; exit 1"
		got := runHook(context.Background(), io.Discard, command, "h1", plan.Action{Agent: "a", State: wire.Up}, "")
		if !utf8.ValidString(got) || len(got) > len("exit status 1: ")+200 || !strings.HasSuffix(got, "€") {
			t.Errorf("shift %d: %q", shift, got)
		}
	}
}

func TestHook_NameWithNULIsAnError(t *testing.T) {
	if got := runHook(context.Background(), io.Discard, "true", "h1", plan.Action{Agent: "a\x00b", State: wire.Up}, ""); got == "" {
		t.Error("no error")
	}
}

// When the hive stops, so does its command, with everything it started.
func TestHook_StopsWithTheHive(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "pids")
	// The shell reaps its child, so that the test does not wait for init to do it.
	const line = `trap 'wait; exit 1' TERM; sh -c 'echo $PPID $$ >"$PIDS.tmp"; mv "$PIDS.tmp" "$PIDS"; exec sleep 600' & wait`
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ended := make(chan string, 1)
	go func() {
		ended <- runHook(ctx, io.Discard, line, "h1", plan.Action{Agent: "a", State: wire.Up}, "", "PIDS="+file)
	}()
	var pids []string
	natstest.Eventually(t, limit, "the command runs", func() bool {
		b, err := os.ReadFile(file)
		pids = strings.Fields(string(b))
		return err == nil && len(pids) == 2
	})
	cancel()
	select {
	case problem := <-ended:
		if problem == "" {
			t.Error("a command that was stopped counts as done")
		}
	case <-time.After(limit):
		t.Fatal("the command keeps running")
	}
	for _, pid := range pids {
		n, err := strconv.Atoi(pid)
		if err != nil {
			t.Fatal(err)
		}
		natstest.Eventually(t, limit, "process "+pid+" is gone", func() bool { return gone(n) })
	}
}

// An agent can have several orphans, because two hive processes of the same name may have been
// killed.
func TestHive_StopsAllOrphansBeforeAChange(t *testing.T) {
	t.Parallel()
	node, did := natstest.Start(t), filepath.Join(t.TempDir(), "did")
	line := `echo "$MUSTER_STATE" >>` + did
	for _, last := range []string{"exit", "sleep 0.3; echo ended >>" + did + "; exit"} {
		left := exec.Command("sh", "-c", `trap "`+last+`" TERM; echo; while :; do sleep 0.05; done`)
		left.Env = append(os.Environ(), "MUSTER_AGENT=a", "MUSTER_RUN="+owner("h1", line)+" 1 1") // the mark of a daemon that has exited
		left.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		out, err := left.StdoutPipe()
		if err == nil {
			err = left.Start()
		}
		if err == nil {
			_, err = out.Read(make([]byte, 1)) // the trap is installed
		}
		if err != nil {
			t.Fatal(err)
		}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_ = left.Wait()
		}()
		t.Cleanup(func() {
			_ = syscall.Kill(-left.Process.Pid, syscall.SIGKILL)
			<-ended
		})
	}
	b := openBuckets(t, node.URL())
	one := b.declare("h1", declared("a:up"))
	startHive(t, node.URL(), line, io.Discard)
	b.waitForReport(one, "a:up")
	if text, err := os.ReadFile(did); err != nil || string(text) != "ended\nup\n" {
		t.Errorf("%v, in this order: %q", err, text)
	}
}

// gone reports whether a process has exited, even if it has not been reaped yet.
func gone(pid int) bool {
	if errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
		return true
	}
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return false
	}
	_, after, _ := strings.Cut(string(stat), ") ")
	return strings.HasPrefix(after, "Z")
}
