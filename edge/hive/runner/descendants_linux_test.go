package runner

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"muster/edge/internal/process"
	"muster/wire"
)

// worker writes its pid to the file "child" and sleeps.
const worker = `sh -c 'echo $$ >child; exec sleep 600'`

// markedAgent returns the agent name in the mark of a process, or "" if it has no mark.
func markedAgent(pid int) string { return process.ReadEnv(pid).Mark(process.AgentMarkVar).Detail[0] }

// exited reports whether the process has exited, even if it has not been reaped yet.
func exited(pid int) bool {
	s, err := process.ReadStat(pid)
	return s.Exited || errors.Is(err, process.ErrGone)
}

// untag removes the tag, as pam_limits does.
func (r *fixture) untag(p process.ID) {
	r.must(unix.Prlimit(p.PID, unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: 1000, Max: 1000}, nil))
}

// cycle takes the agent through paused, up and offline, and expects child to follow.
func (r *fixture) cycle(config string, child process.ID) {
	r.t.Helper()
	defer child.Signal(syscall.SIGKILL)
	r.apply(wire.Paused, config)
	r.eventually("the descendant is frozen", func() bool { return frozen(child)() && r.checkHealth(wire.Paused) == "passed" })
	r.must(syscall.Kill(child.PID, syscall.SIGCONT))
	if r.checkHealth(wire.Paused) != "failed" {
		r.t.Error("paused, although a descendant runs")
	}
	r.apply(wire.Paused, config)
	if r.apply(wire.Up, config); frozen(child)() {
		r.t.Error("the descendant was not resumed")
	}
	if r.apply(wire.Offline, config); !child.Gone() {
		r.t.Error("the descendant survived offline")
	}
}

func TestDescendants_FollowTheAgentOutsideItsSession(t *testing.T) {
	t.Parallel()
	for evidence, line := range map[string]string{
		"ancestry": "env -i setsid " + worker + " & echo >ready; wait",
		"mark":     "(setsid " + worker + " &); echo >ready; " + sleeps,
		"tag":      "(env -i setsid " + worker + " &); echo >ready; " + sleeps,
	} {
		t.Run(evidence, func(t *testing.T) {
			t.Parallel()
			r, neighbour, config := newFixture(t), newFixture(t), script(line)
			r.apply(wire.Up, config)
			neighbour.apply(wire.Up, config)
			child, unrelated := r.child(), neighbour.child()
			r.eventually("the descendant has finished exec", func() bool {
				args, _ := os.ReadFile(process.File(child.PID, "cmdline"))
				return strings.HasPrefix(string(args), "sleep") && (evidence != "mark" || markedAgent(child.PID) == "a")
			})
			if r.waitForFile("ready"); evidence != "tag" {
				r.untag(child)
			}
			if r.cycle(config, child); unrelated.Gone() {
				t.Error("the daemon of another hive was stopped")
			}
		})
	}
}

func TestDescendants_OfADaemonizingCommandAreStopped(t *testing.T) {
	t.Parallel()
	r := newFixture(t)
	r.apply(wire.Up, script("(env -i setsid "+worker+" &); until test -e exit; do sleep 0.01; done"))
	child := r.child()
	r.must(os.WriteFile(r.workDir("a")+"/exit", nil, 0o600))
	if why := r.waitForExit(); !strings.Contains(why, "must stay in the foreground") {
		t.Error(why)
	}
	r.eventually("the daemon is stopped", child.Gone)
}

func TestDescendants_LeftByAnOlderHiveAreStopped(t *testing.T) {
	t.Parallel()
	r, daemon := newFixture(t), exec.Command("sleep", "600")
	daemon.Env, daemon.SysProcAttr = []string{"MUSTER_MARK=" + r.owner + " a hash 4194305 1"}, process.NewSession(false)
	r.must(daemon.Start())
	defer func() { _, _ = daemon.Process.Kill(), daemon.Wait() }()
	r.eventually("the mark is readable", func() bool { return markedAgent(daemon.Process.Pid) == "a" })
	r.Close()
	r.open(r.Dir)
	if r.apply(wire.Offline, ""); !exited(daemon.Process.Pid) {
		t.Error("the daemon survived offline")
	}
}

func TestCgroup_HoldsADescendantWithoutOtherEvidence(t *testing.T) {
	t.Parallel()
	own := process.CgroupOf(os.Getpid())
	if !own.Delegated() { // any other cgroup belongs to the machine, although root could write to it
		t.Skip("needs a delegated cgroup v2; .ci/run cgroup provides one in a virtual machine")
	}
	dir, err := os.MkdirTemp(string(own), "muster-test-")
	if err != nil {
		t.Fatal(err)
	}
	parent := process.Cgroup(dir)
	t.Cleanup(parent.Remove)
	if parent.Delegated() {
		t.Error("a merely writable cgroup counts as delegated")
	}
	if unix.Setxattr(dir, "user.delegate", []byte("1"), 0) == nil && !parent.Delegated() {
		t.Error("systemd's delegation is not recognized")
	}
	r, config := newFixture(t), script("(env -i setsid "+worker+" &); echo >ready; "+sleeps)
	r.cgroup = parent
	if r.tryApply(wire.Up, `{"command":["./missing"]}`) == nil {
		t.Error("a missing program started")
	}
	r.apply(wire.Up, config)
	r.waitForFile("ready")
	r.untag(r.child())
	r.Close()
	r.open(r.Dir)
	r.must(os.WriteFile(string(r.agent("a").current.Load().Cgroup)+"/cgroup.freeze", []byte("1"), 0o600))
	r.eventually("a frozen cgroup fails the check", func() bool { return r.checkHealth(wire.Up) == "failed" })
	r.apply(wire.Up, config)
	r.cycle(config, r.child())
	if left, _ := filepath.Glob(dir + "/*/cgroup.procs"); len(left) != 0 {
		t.Errorf("cgroups left: %v", left)
	}
}

// fakeProc returns a switch that hides all processes, as hidepid=2 hides privileged ones.
func fakeProc(t *testing.T) (hide func(bool)) {
	link, empty := filepath.Join(t.TempDir(), "proc"), t.TempDir()
	process.Root = link
	t.Cleanup(func() { process.Root = "/proc" })
	hide = func(hidden bool) {
		target := map[bool]string{false: "/proc", true: empty}[hidden]
		if err := errors.Join(os.Symlink(target, link+".new"), os.Rename(link+".new", link)); err != nil {
			t.Fatal(err)
		}
	}
	hide(false)
	return hide
}

func TestHidden_AgentIsNeitherLostNorStartedTwice(t *testing.T) {
	hide := fakeProc(t)
	for _, adopted := range []bool{false, true} {
		r, config := newFixture(t), script("(trap '' TERM; exec "+worker+") & wait", quickKill)
		first, child := r.apply(wire.Up, config), r.child()
		if hide(true); adopted {
			r.Close()
			r.open(r.Dir)
		}
		for _, state := range []wire.State{wire.Up, wire.Paused, wire.Up} {
			if r.apply(state, config) != first || r.checkHealth(state) != "passed" {
				t.Fatalf("adopted %t: the hidden process is not %s", adopted, state)
			}
		}
		r.apply(wire.Offline, config)
		hide(false)
		r.eventually("the hidden processes are stopped", func() bool { return first.Gone() && child.Gone() })
	}
}

func TestHidden_UnidentifiedProcessIsLeftAlone(t *testing.T) {
	hide := fakeProc(t)
	r := newFixture(t)
	r.cgroup = ""
	first := r.apply(wire.Up, script(sleeps))
	r.untag(first)
	r.Close()
	hide(true)
	defer hide(false)
	r.open(r.Dir)
	for _, state := range []wire.State{wire.Up, wire.Offline} {
		if err := r.tryApply(state, script(sleeps)); !errors.Is(err, process.ErrHidden) || exited(first.PID) {
			t.Errorf("%s: %v", state, err)
		}
	}
}
