package acceptance

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go"

	"muster/runtime/natstest"
	"muster/wire"
)

// commanded is a hive whose command is a script in a folder of its own.
type commanded struct {
	t    *testing.T
	nc   *nats.Conn
	dir  string
	args []string
	hive *program
}

// startCommanded starts functions and hive h1. The script runs in the folder, with what $MUSTER_STATE says.
func startCommanded(t *testing.T, script string) *commanded {
	t.Helper()
	s := natstest.Start(t)
	serveProcess(t, s.URL(), "declare")
	h := &commanded{t: t, nc: natstest.Connect(t, s.URL()), dir: t.TempDir()}
	h.args = []string{"hive", "--nats", s.URL(), "--name", "h1", "--on-change", "cd " + h.dir + "\n" + script}
	h.hive = launch(t, h.args...)
	t.Cleanup(func() { // what it left running
		for _, pid := range h.lines("pids") {
			if n, err := strconv.Atoi(pid); err == nil {
				_ = syscall.Kill(n, syscall.SIGKILL)
			}
		}
	})
	return h
}

func (h *commanded) kill() {
	h.t.Helper()
	h.hive.signal(syscall.SIGKILL)
	h.hive.waitExit(startLimit)
}

func (h *commanded) again() { h.hive = launch(h.t, h.args...) }

func (h *commanded) set(op, agent, s string) {
	h.t.Helper()
	ask(h.t, h.nc, "muster.declare."+op+".h1."+agent, state(s)).ok(h.t)
}

func (h *commanded) status() (s wire.HiveStatus) {
	h.t.Helper()
	ask(h.t, h.nc, "muster.declare.status.h1", "").into(h.t, &s)
	return s
}

func (h *commanded) inSync() {
	h.t.Helper()
	natstest.Eventually(h.t, startLimit, "the hive is in sync", func() bool { return h.status().InSync })
}

func (h *commanded) lines(file string) []string {
	b, err := os.ReadFile(filepath.Join(h.dir, file))
	if err != nil && !os.IsNotExist(err) {
		h.t.Fatal(err)
	}
	return strings.Fields(string(b))
}

func (h *commanded) touch(file string) {
	h.t.Helper()
	if err := os.WriteFile(filepath.Join(h.dir, file), nil, 0o600); err != nil {
		h.t.Fatal(err)
	}
}

// beats waits until an agent has gone on for a while.
func (h *commanded) beats(when string) {
	h.t.Helper()
	before := len(h.lines("beats"))
	natstest.Eventually(h.t, startLimit, "the agent goes on "+when, func() bool { return len(h.lines("beats")) > before+20 })
}

// agent prints, and shows in a file that it is still there to do so.
const agent = `nohup sh -c 'echo $$ >>pids; while :; do echo alive; echo x >>beats; sleep 0.02; done' &`

// An agent that a command leaves running goes on printing whatever becomes of the hive.
func TestHive_WhatItsCommandLeftRunningOutlivesIt(t *testing.T) {
	t.Parallel()
	h := startCommanded(t, `test $MUSTER_STATE != up || test -e pids || `+agent)
	h.set("create", "a", "up")
	h.inSync()
	h.beats("while its hive runs")
	h.kill()
	h.beats("after its hive was killed")
	h.again()
	natstest.Eventually(t, startLimit, "the next hive runs", func() bool { // the killed one's report is in sync, too
		return strings.Contains(h.hive.err.String(), "following declaration")
	})
	h.inSync()
	h.beats("under the next hive")
	h.hive.signal(syscall.SIGTERM)
	if code := h.hive.waitExit(startLimit); code != 0 {
		t.Errorf("exit code %d", code)
	}
	h.beats("after its hive was stopped")
	if n := len(h.lines("pids")); n != 1 {
		t.Errorf("%d agents were started", n)
	}
}

// The same for a sled's agent, which it starts in the simplest way there is.
func TestSled_WhatItsCommandLeftRunningOutlivesIt(t *testing.T) {
	t.Parallel()
	s := natstest.Start(t)
	nc := natstest.Connect(t, s.URL())
	serveProcess(t, s.URL())
	h := &commanded{t: t, dir: t.TempDir()}
	all := serials(3)
	first := startSled(t, s.URL(), all[0], t.TempDir(), "--on-start", "cd "+h.dir+"; "+agent)
	startSled(t, s.URL(), all[1], t.TempDir())
	startSled(t, s.URL(), all[2], t.TempDir())
	ask(t, nc, "muster.join.start.r1", joinBody("172.20.15.22", all...)).into(t, &wire.JoinStarted{})
	waitIdentity(t, nc, all[0], "is started", func(id wire.Identity) bool { return id.Started })
	first.signal(syscall.SIGKILL)
	first.waitExit(startLimit)
	h.beats("after its sled was killed")
	pid, err := strconv.Atoi(h.lines("pids")[0])
	if err != nil || syscall.Kill(pid, syscall.SIGKILL) != nil {
		t.Errorf("kill %v: %v", h.lines("pids"), err)
	}
}

// A command that was under way when its hive was killed does not have the last word. What an earlier one left running stays.
func TestHive_EndsWhatAKilledOneLeftUnderWay(t *testing.T) {
	t.Parallel()
	h := startCommanded(t, `echo $MUSTER_STATE$MUSTER_AGENT >>begun
		if test $MUSTER_AGENT = left; then test -e pids || `+agent+`
		elif test $MUSTER_STATE = up; then while ! test -e go; do sleep 0.02; done; echo up >runs
		else echo $MUSTER_STATE >runs; fi`)
	h.set("create", "left", "up")
	h.inSync()
	h.set("create", "a", "up")
	natstest.Eventually(t, startLimit, "the command is under way", func() bool { return len(h.lines("begun")) == 2 })
	h.kill()
	h.set("set", "a", "offline")
	h.again()
	h.inSync()
	h.touch("go")
	h.beats("though its hive was killed") // for long enough that the old command would have ended
	if runs := h.lines("runs"); fmt.Sprint(runs) != "[offline]" || !h.status().InSync {
		t.Errorf("declared is offline, the last command was for %v", runs)
	}
}

// A wish that comes back while the command for another is under way is fulfilled once that has ended, by a command of its own.
func TestHive_IsNotInSyncWhileACommandForSomethingElseRuns(t *testing.T) {
	t.Parallel()
	h := startCommanded(t, `test $MUSTER_STATE != offline || while ! test -e go; do sleep 0.02; done; echo $MUSTER_STATE >>runs`)
	h.set("create", "a", "up")
	h.inSync()
	h.set("set", "a", "offline")
	natstest.Eventually(t, startLimit, "it is being stopped", func() bool { return h.status().Agents["a"].Reported == wire.StateUnknown })
	h.set("set", "a", "up")
	natstest.Eventually(t, startLimit, "the hive has seen that", func() bool { s := h.status(); return *s.WantedRevisionSeen == s.Revision })
	if s := h.status(); s.InSync || s.Agents["a"].InSync {
		t.Errorf("in sync while the command that stops it still runs: %+v", s)
	}
	h.touch("go")
	h.inSync()
	if runs := fmt.Sprint(h.lines("runs")); runs != "[up offline up]" {
		t.Errorf("commands ended: %s", runs)
	}
}

// An agent is destroyed and created again while its hive is away, or busy: the new one does not get the old one's data, nor does
// the next start of the hive take the new one's away.
func TestHive_DestroysAFormerAgentFirst(t *testing.T) {
	t.Parallel()
	h := startCommanded(t, `echo x >$MUSTER_STATE
		test $MUSTER_STATE != paused || while ! test -e go; do sleep 0.02; done; echo $MUSTER_STATE >>runs`)
	h.set("create", "a", "up")
	h.inSync()
	replace := func() {
		h.set("set", "a", "destroyed")
		h.set("create", "a", "up")
	}
	h.kill()
	replace()
	if s := h.status(); s.InSync || s.Agents["a"].InSync {
		t.Errorf("the former agent is taken for the new one: %+v", s)
	}
	h.again()
	h.inSync()
	h.kill()
	h.again()
	natstest.Eventually(t, startLimit, "it sets everything once more", func() bool { return len(h.lines("runs")) == 4 })
	h.inSync()
	h.set("set", "a", "paused")
	natstest.Eventually(t, startLimit, "it is busy", func() bool { // the report alone may be of the command before
		return len(h.lines("paused")) > 0 && h.status().Agents["a"].Reported == wire.StateUnknown
	})
	replace()
	h.touch("go")
	h.inSync()
	if runs := fmt.Sprint(h.lines("runs")); runs != "[up destroyed up up paused destroyed up]" {
		t.Errorf("commands run: %s", runs)
	}
}
