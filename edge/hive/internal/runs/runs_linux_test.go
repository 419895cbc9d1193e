package runs

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/edge/hive/internal/assets"
	"muster/edge/internal/process"
	"muster/internal/agentconfig"
	"muster/runtime/natstest"
	"muster/wire"
)

// fixture runs shell scripts for the app "web", whose secret is hunter22.
type fixture struct {
	*Runs
	t    *testing.T
	work string
}

func newFixture(t *testing.T) *fixture {
	t.Parallel()
	f, store := &fixture{t: t, work: t.TempDir()}, t.TempDir()
	if err := os.MkdirAll(store+"/files/web", 0o700); err != nil || os.WriteFile(store+"/files/web/secret-db.x", []byte("hunter22"), 0o600) != nil {
		t.Fatal("cannot write the secret")
	}
	f.Runs = Open(Options{Dir: store + "/runs", Log: slog.New(slog.DiscardHandler), Ended: func(string) {},
		Prepare: func(_ context.Context, _ string, q wire.RunRequest, cache assets.Cache, _ bool) (Launch, error) {
			return Launch{Command: q.Command, Env: []string{"a.b=c"}, Dir: f.work, Stop: agentconfig.Stop{Timeout: 200 * time.Millisecond}}, assets.CacheOf(store, "web", "", nil).CopySecrets(cache)
		}})
	t.Cleanup(func() { f.Close(true) })
	return f
}

func (f *fixture) restart() {
	f.Close(false)
	f.Runs = Open(f.Options)
}

// until repeats a step until the run has the state, and is prepared if that is pending.
func (f *fixture) until(id, step, script, state string) (reply wire.RunReply) {
	f.t.Helper()
	natstest.Eventually(f.t, time.Minute, "the run is "+state, func() bool {
		reply, _ = f.Handle("web", wire.RunRequest{ID: id, Kind: wire.RunSchedule, Step: step, Command: []string{"sh", "-c", script}})
		return reply.State == state && (state != wire.RunPending || reply.Prepared || reply.Detail != "")
	})
	return reply
}

func (f *fixture) run(id, script, state string) wire.RunReply {
	f.t.Helper()
	f.until(id, wire.RunStepPrepare, script, wire.RunPending)
	return f.until(id, wire.RunStepStart, script, state)
}

// read waits until the command has written a file.
func (f *fixture) read(name string) (text string) {
	f.t.Helper()
	natstest.Eventually(f.t, time.Minute, name+" is written", func() bool {
		data, _ := os.ReadFile(filepath.Join(f.work, name))
		text = strings.TrimSpace(string(data))
		return text != ""
	})
	return text
}

func (f *fixture) output(id string) (text string, skipped bool) {
	for q := (wire.LogQuery{Run: id}); ; {
		logs, err := f.Logs("web", q)
		if err != nil {
			f.t.Fatal(err)
		} else if logs.Text == "" {
			return text, skipped
		}
		text, skipped, q.After = text+logs.Text, skipped || logs.Skipped, logs.Next
	}
}

func TestRunStartsOnceAndSurvivesTheHive(t *testing.T) {
	f := newFixture(t)
	const script = "echo x >>starts; echo using hunter22; until test -e go; do sleep 0.01; done; echo no table >&2; exit 7"
	if reply, _ := f.Handle("web", wire.RunRequest{ID: "lost", Step: wire.RunStepStart, Command: []string{"sh", "-c", script}}); reply.State != wire.RunUnknown {
		t.Errorf("a run that the disk lacks is %+v", reply)
	}
	f.until("1", wire.RunStepPrepare, script, wire.RunPending)
	f.restart()
	f.until("1", wire.RunStepStart, script, wire.RunRunning)
	f.restart()
	if reply := f.until("2", wire.RunStepPrepare, "true", wire.RunPending); reply.Prepared {
		t.Error("two scheduled runs could overlap")
	}
	f.Close(false)
	_ = os.WriteFile(filepath.Join(f.work, "go"), nil, 0o600) // a failure would end the wait below
	for range 2 {
		f.restart()
		if reply := f.until("1", wire.RunStepStart, script, wire.RunFailed); *reply.ExitCode != 7 || !strings.HasPrefix(reply.Detail, "exit status 7: no table; its output began: using [secret]") {
			t.Errorf("got %+v", reply)
		}
	}
	if text, _ := f.output("1"); f.read("starts") != "x" || text != "using ********\nno table\n" || f.find("web", "1").cache.Exists() {
		t.Errorf("it started %q and printed %q, or its secret is left", f.read("starts"), text)
	}
}

func TestCommandIsStartedAsGiven(t *testing.T) {
	f := newFixture(t)
	for id, command := range map[string]string{"1": "env", "2": "nosuch"} {
		natstest.Eventually(t, time.Minute, "the run ends", func() bool {
			q := wire.RunRequest{ID: id, Kind: wire.RunCommand, Step: wire.RunStepPrepare, Command: []string{command}}
			_, _ = f.Handle("web", q) // the name and id are valid
			q.Step = wire.RunStepStart
			reply, _ := f.Handle("web", q)
			return reply.State == wire.RunSucceeded || reply.ExitCode == nil && strings.HasPrefix(reply.Detail, `cannot start: exec: "nosuch"`)
		})
	}
	if text, _ := f.output("1"); text != "a.b=c\n" {
		t.Errorf("the environment is %q", text)
	}
	f.until("late", wire.RunStepPrepare, "true", wire.RunPending)
	f.until("late", wire.RunStepWatch, "true", wire.RunFailed)
}

func TestKilledRunIsUnknownAndNotRepeated(t *testing.T) {
	f := newFixture(t)
	const script = "echo $PPID >>shell; sleep 600"
	f.run("1", script, wire.RunRunning)
	shell, _ := strconv.Atoi(f.read("shell"))
	f.Close(false)
	_ = syscall.Kill(-shell, syscall.SIGKILL) // a failure would end the wait below
	f.restart()
	if f.until("1", wire.RunStepStart, script, wire.RunUnknown); f.read("shell") != strconv.Itoa(shell) {
		t.Error("the run was repeated")
	}
}

func TestCancelStopsEveryProcess(t *testing.T) {
	f := newFixture(t)
	for i, trap := range []string{"", "trap 'exit 0' TERM;", "trap '' TERM;"} {
		id := fmt.Sprint(i)
		f.run(id, trap+"setsid sleep 600 & echo $! >"+id+"; wait", wire.RunRunning)
		pid, _ := strconv.Atoi(f.read(id))
		reply := f.until(id, wire.RunStepCancel, "", wire.RunFailed)
		if stat, err := process.ReadStat(pid); !reply.Cancelled || err == nil && !stat.Exited {
			t.Errorf("%q: got %+v, and the daemon is %+v", trap, reply, stat)
		}
	}
	f.until("early", wire.RunStepPrepare, "echo >early", wire.RunPending)
	f.until("early", wire.RunStepCancel, "", wire.RunFailed)
	if f.until("early", wire.RunStepStart, "echo >early", wire.RunFailed).ExitCode != nil {
		t.Error("a cancelled run has started")
	}
}

func TestOutputIsWholeUpToItsLimit(t *testing.T) {
	f := newFixture(t)
	f.run("1", "yes hunter22 | head -n 50000; yes ü | head -n 100000 | tr -d '\\n'", wire.RunSucceeded)
	if text, skipped := f.output("1"); skipped || strings.ReplaceAll(text, "[secret]", "********") != strings.Repeat("********\n", 50000)+strings.Repeat("ü", 100000) {
		t.Errorf("got %d bytes, skipped %v", len(text), skipped)
	}
	f.run("2", fmt.Sprintf("head -c %d /dev/zero; echo; echo end", 2*maxOutput), wire.RunSucceeded)
	if logs, err := f.Logs("web", wire.LogQuery{Run: "2"}); err != nil || !logs.Skipped {
		t.Errorf("the start of a flood is not reported as skipped: %v", err)
	}
	if logs, err := f.Logs("web", wire.LogQuery{Run: "2", Tail: new(1)}); err != nil || logs.Text != "end\n" {
		t.Errorf("the tail is %q, %v", logs.Text, err)
	}
	for i := range keptRuns {
		f.until(fmt.Sprint("c", i), wire.RunStepPrepare, "", wire.RunPending)
		f.until(fmt.Sprint("c", i), wire.RunStepCancel, "", wire.RunFailed)
	}
	if dirs, _ := os.ReadDir(filepath.Join(f.Dir, "web")); len(dirs) != keptRuns {
		t.Errorf("the hive keeps %d runs", len(dirs))
	}
}
