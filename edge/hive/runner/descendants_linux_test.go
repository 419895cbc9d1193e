package runner

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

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
func (r *rig) untag(p process.ID) {
	r.must(unix.Prlimit(p.PID, unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: 1000, Max: 1000}, nil))
}

// cycle takes the agent through paused, up and offline, and expects child to follow.
func (r *rig) cycle(config string, child process.ID) {
	r.t.Helper()
	defer child.Signal(syscall.SIGKILL)
	r.bring(wire.Paused, config)
	r.soon("the descendant is frozen", func() bool { return frozen(child)() && r.look(wire.Paused) == "yes" })
	r.must(syscall.Kill(child.PID, syscall.SIGCONT))
	if r.look(wire.Paused) != "no" {
		r.t.Error("paused, although a descendant runs")
	}
	r.bring(wire.Paused, config)
	if r.bring(wire.Up, config); frozen(child)() {
		r.t.Error("the descendant was not resumed")
	}
	if r.bring(wire.Offline, config); !child.Gone() {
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
			r, neighbour, config := newRig(t), newRig(t), script(line)
			r.bring(wire.Up, config)
			neighbour.bring(wire.Up, config)
			child, stranger := r.child(), neighbour.child()
			r.soon("the descendant has finished exec", func() bool {
				args, _ := os.ReadFile(process.File(child.PID, "cmdline"))
				return strings.HasPrefix(string(args), "sleep") && (evidence != "mark" || markedAgent(child.PID) == "a")
			})
			if r.wrote("ready"); evidence != "tag" {
				r.untag(child)
			}
			if r.cycle(config, child); stranger.Gone() {
				t.Error("the daemon of another hive was stopped")
			}
		})
	}
}

func TestDescendants_OfADaemonizingCommandAreStopped(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.bring(wire.Up, script("(env -i setsid "+worker+" &); until test -e exit; do sleep 0.01; done"))
	child := r.child()
	r.must(os.WriteFile(r.folder("a")+"/exit", nil, 0o600))
	if why := r.why(); !strings.Contains(why, "must stay in the foreground") {
		t.Error(why)
	}
	r.soon("the daemon is stopped", child.Gone)
}

func TestDescendants_LeftByAnOlderHiveAreStopped(t *testing.T) {
	t.Parallel()
	r, daemon := newRig(t), exec.Command("sleep", "600")
	daemon.Env, daemon.SysProcAttr = []string{"MUSTER_MARK=" + r.id + " a hash 4194305 1"}, process.NewSession(false)
	r.must(daemon.Start())
	defer func() { _, _ = daemon.Process.Kill(), daemon.Wait() }()
	r.soon("the mark is readable", func() bool { return markedAgent(daemon.Process.Pid) == "a" })
	r.Close()
	r.open(r.Dir)
	if r.bring(wire.Offline, ""); !exited(daemon.Process.Pid) {
		t.Error("the daemon survived offline")
	}
}

func TestCgroup_HoldsADescendantWithoutOtherEvidence(t *testing.T) {
	t.Parallel()
	own := process.CgroupOf(os.Getpid())
	if own == "" || unix.Access(string(own)+"/cgroup.procs", unix.W_OK) != nil {
		t.Skip("needs a writable cgroup v2")
	}
	dir, err := os.MkdirTemp(string(own), "muster-test-")
	if err != nil {
		t.Skip("cannot create a cgroup: ", err)
	}
	parent := process.Cgroup(dir)
	t.Cleanup(parent.Remove)
	if parent.Delegated() {
		t.Error("a merely writable cgroup counts as delegated")
	}
	if unix.Setxattr(dir, "user.delegate", []byte("1"), 0) == nil && !parent.Delegated() {
		t.Error("systemd's delegation is not recognized")
	}
	r, config := newRig(t), script("(env -i setsid "+worker+" &); echo >ready; "+sleeps)
	r.cgroup = parent
	if r.try(wire.Up, `{"command":["./missing"]}`) == nil {
		t.Error("a missing program started")
	}
	r.bring(wire.Up, config)
	r.wrote("ready")
	r.untag(r.child())
	r.Close()
	r.open(r.Dir)
	r.must(os.WriteFile(string(r.agent("a").session.Load().Cgroup)+"/cgroup.freeze", []byte("1"), 0o600))
	r.soon("a frozen cgroup fails the check", func() bool { return r.look(wire.Up) == "no" })
	r.bring(wire.Up, config)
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

func TestHidden_AgentIsNeitherLostNorDoubled(t *testing.T) {
	hide := fakeProc(t)
	for _, adopted := range []bool{false, true} {
		r, config := newRig(t), script("(trap '' TERM; exec "+worker+") & wait")
		first, child := r.bring(wire.Up, config), r.child()
		if hide(true); adopted {
			r.Close()
			r.open(r.Dir)
		}
		r.grace = 50 * time.Millisecond
		for _, state := range []wire.State{wire.Up, wire.Paused, wire.Up} {
			if r.bring(state, config) != first || r.look(state) != "yes" {
				t.Fatalf("adopted %t: the hidden process is not %s", adopted, state)
			}
		}
		r.bring(wire.Offline, config)
		hide(false)
		r.soon("the hidden processes are stopped", func() bool { return first.Gone() && child.Gone() })
	}
}

func TestHidden_UnidentifiedProcessIsLeftAlone(t *testing.T) {
	hide := fakeProc(t)
	r := newRig(t)
	r.cgroup = ""
	first := r.bring(wire.Up, script(sleeps))
	r.untag(first)
	r.Close()
	hide(true)
	defer hide(false)
	r.open(r.Dir)
	for _, state := range []wire.State{wire.Up, wire.Offline} {
		if err := r.try(state, script(sleeps)); !errors.Is(err, process.ErrHidden) || exited(first.PID) {
			t.Errorf("%s: %v", state, err)
		}
	}
}
