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

	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// hookHive is a hive that applies changes by running a script in a temporary directory.
type hookHive struct {
	t    *testing.T
	nc   *nats.Conn
	dir  string
	args []string
	hive *program
}

// startHookHive starts a replica and hive h1. The script gets the desired state in $MUSTER_STATE.
func startHookHive(t *testing.T, script string) *hookHive {
	t.Helper()
	s := natstest.Start(t)
	serveProcess(t, s.URL(), "declare")
	h := &hookHive{t: t, nc: natstest.Connect(t, s.URL()), dir: t.TempDir()}
	h.args = []string{"hive", "--nats", s.URL(), "--name", "h1", "--on-change", "cd " + h.dir + "\n" + script}
	h.hive = launch(t, h.args...)
	t.Cleanup(func() { // kill the hook's background processes
		for _, pid := range h.lines("pids") {
			if n, err := strconv.Atoi(pid); err == nil {
				_ = syscall.Kill(n, syscall.SIGKILL)
			}
		}
	})
	return h
}

func (h *hookHive) kill() {
	h.t.Helper()
	h.hive.signal(syscall.SIGKILL)
	h.hive.waitExit(startLimit)
}

func (h *hookHive) restart() { h.hive = launch(h.t, h.args...) }

func (h *hookHive) set(op, agent, s string) {
	h.t.Helper()
	mustRequest(h.t, h.nc, "muster.declare."+op+".h1."+agent, stateBody(s)).mustSucceed(h.t)
}

func (h *hookHive) status() (s wire.HiveStatus) {
	h.t.Helper()
	mustRequest(h.t, h.nc, "muster.declare.status.h1", "").mustDecode(h.t, &s)
	return s
}

func (h *hookHive) waitInSync() {
	h.t.Helper()
	natstest.Eventually(h.t, startLimit, "the hive is in sync", func() bool { return h.status().InSync })
}

func (h *hookHive) lines(file string) []string {
	b, err := os.ReadFile(filepath.Join(h.dir, file))
	if err != nil && !os.IsNotExist(err) {
		h.t.Fatal(err)
	}
	return strings.Fields(string(b))
}

func (h *hookHive) touch(file string) {
	h.t.Helper()
	if err := os.WriteFile(filepath.Join(h.dir, file), nil, 0o600); err != nil {
		h.t.Fatal(err)
	}
}

// waitHeartbeats waits until heartbeatAgent has written more than 20 further heartbeats.
func (h *hookHive) waitHeartbeats(when string) {
	h.t.Helper()
	before := len(h.lines("beats"))
	natstest.Eventually(h.t, startLimit, "the agent keeps running "+when, func() bool { return len(h.lines("beats")) > before+20 })
}

// heartbeatAgent starts a background process that keeps printing, and appends to the file "beats"
// to show that it is alive.
const heartbeatAgent = `nohup sh -c 'echo $$ >>pids; while :; do echo alive; echo x >>beats; sleep 0.02; done' &`

// An agent that a hook started in the background keeps running and printing after its hive exits.
func TestHive_BackgroundProcessOfAHookOutlivesIt(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHookHive(t, `test $MUSTER_STATE != up || test -e pids || `+heartbeatAgent)
	h.set("create", "a", "up")
	h.waitInSync()
	h.waitHeartbeats("while its hive runs")
	h.kill()
	h.waitHeartbeats("after its hive was killed")
	h.restart()
	natstest.Eventually(t, startLimit, "the next hive runs", func() bool { // the killed hive's report is also in sync
		return strings.Contains(h.hive.err.String(), "applying declaration")
	})
	h.waitInSync()
	h.waitHeartbeats("under the next hive")
	h.hive.signal(syscall.SIGTERM)
	if code := h.hive.waitExit(startLimit); code != 0 {
		t.Errorf("exit code %d", code)
	}
	h.waitHeartbeats("after its hive was stopped")
	if n := len(h.lines("pids")); n != 1 {
		t.Errorf("%d agents were started", n)
	}
}

// The background process of a sled's hook also outlives the sled.
func TestSled_BackgroundProcessOfAHookOutlivesIt(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := natstest.Start(t)
	nc := natstest.Connect(t, s.URL())
	serveProcess(t, s.URL())
	h := &hookHive{t: t, dir: t.TempDir()}
	all := serials(3)
	first := startSled(t, s.URL(), all[0], t.TempDir(), "--on-start", "cd "+h.dir+"; "+heartbeatAgent)
	startSled(t, s.URL(), all[1], t.TempDir())
	startSled(t, s.URL(), all[2], t.TempDir())
	mustRequest(t, nc, "muster.join.start.r1", joinBody("172.20.15.22", all...)).mustDecode(t, &wire.JoinStarted{})
	waitIdentity(t, nc, all[0], "is started", func(id wire.Identity) bool { return id.Started })
	first.signal(syscall.SIGKILL)
	first.waitExit(startLimit)
	h.waitHeartbeats("after its sled was killed")
	pid, err := strconv.Atoi(h.lines("pids")[0])
	if err != nil || syscall.Kill(pid, syscall.SIGKILL) != nil {
		t.Errorf("kill %v: %v", h.lines("pids"), err)
	}
}

// A restarted hive stops the hook that its killed predecessor was running, so that it cannot finish
// last. Background processes of earlier hooks keep running.
func TestHive_StopsAnOrphanedHook(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHookHive(t, `echo $MUSTER_STATE$MUSTER_AGENT >>begun
		if test $MUSTER_AGENT = left; then test -e pids || `+heartbeatAgent+`
		elif test $MUSTER_STATE = up; then while ! test -e go; do sleep 0.02; done; echo up >runs
		else echo $MUSTER_STATE >runs; fi`)
	h.set("create", "left", "up")
	h.waitInSync()
	h.set("create", "a", "up")
	natstest.Eventually(t, startLimit, "the hook is running", func() bool { return len(h.lines("begun")) == 2 })
	h.kill()
	h.set("set", "a", "offline")
	h.restart()
	h.waitInSync()
	h.touch("go")
	h.waitHeartbeats("though its hive was killed") // for long enough that the old command would have ended
	if runs := h.lines("runs"); fmt.Sprint(runs) != "[offline]" || !h.status().InSync {
		t.Errorf("the agent is declared offline, but the last hook ran for %v", runs)
	}
}

// If the desired state reverts while the hook for another state is running, the hive waits for that
// hook and then runs the hook again.
func TestHive_IsOutOfSyncWhileAnOutdatedHookRuns(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHookHive(t, `test $MUSTER_STATE != offline || while ! test -e go; do sleep 0.02; done; echo $MUSTER_STATE >>runs`)
	h.set("create", "a", "up")
	h.waitInSync()
	h.set("set", "a", "offline")
	natstest.Eventually(t, startLimit, "the agent is being stopped", func() bool { return h.status().Agents["a"].Reported == wire.StateUnknown })
	h.set("set", "a", "up")
	natstest.Eventually(t, startLimit, "the hive has seen the new revision", func() bool { s := h.status(); return *s.WantedRevisionSeen == s.Revision })
	if s := h.status(); s.InSync || s.Agents["a"].InSync {
		t.Errorf("in sync while the command that stops it still runs: %+v", s)
	}
	h.touch("go")
	h.waitInSync()
	if runs := fmt.Sprint(h.lines("runs")); runs != "[up offline up]" {
		t.Errorf("commands ended: %s", runs)
	}
}

// An agent is destroyed and recreated while its hive is down or busy. The new agent does not get
// the old one's data, and a later restart of the hive does not delete the new one's data.
func TestHive_DestroysAFormerAgentFirst(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	h := startHookHive(t, `echo x >$MUSTER_STATE
		test $MUSTER_STATE != paused || while ! test -e go; do sleep 0.02; done; echo $MUSTER_STATE >>runs`)
	h.set("create", "a", "up")
	h.waitInSync()
	replace := func() {
		h.set("set", "a", "destroyed")
		h.set("create", "a", "up")
	}
	h.kill()
	replace()
	if s := h.status(); s.InSync || s.Agents["a"].InSync {
		t.Errorf("the former agent is mistaken for the new one: %+v", s)
	}
	h.restart()
	h.waitInSync()
	h.kill()
	h.restart()
	natstest.Eventually(t, startLimit, "the restarted hive runs the hook again", func() bool { return len(h.lines("runs")) == 4 })
	h.waitInSync()
	h.set("set", "a", "paused")
	natstest.Eventually(t, startLimit, "the hook is running", func() bool { // the report alone may be from the previous hook
		return len(h.lines("paused")) > 0 && h.status().Agents["a"].Reported == wire.StateUnknown
	})
	replace()
	h.touch("go")
	h.waitInSync()
	if runs := fmt.Sprint(h.lines("runs")); runs != "[up destroyed up up paused destroyed up]" {
		t.Errorf("commands run: %s", runs)
	}
}
