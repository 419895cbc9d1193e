package process

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"
)

// Freeze pauses all members of the tree with SIGSTOP. It waits up to a second for them to stop,
// because a process in a system call may stop only when the call returns. A timeout is not an
// error; [Tree.Frozen] reports the result.
func (t *Tree) Freeze(ctx context.Context) (err error) {
	t.setPaused(true)
	poll(ctx, time.Now().Add(time.Second), treePollInterval, func() bool {
		var members []member
		members, err = t.stopIfPaused()
		return err == nil && t.allStopped(members)
	})
	return err
}

// stopIfPaused returns the members, and sends them SIGSTOP if t.paused is set (by Freeze, until
// Resume). It uses the cgroup freezer only if it lacks permission to signal some member. The
// freezer is a last resort because an older Muster release that takes over the tree after a
// downgrade could not thaw the cgroup.
func (t *Tree) stopIfPaused() ([]member, error) {
	t.pauseMu.Lock()
	defer t.pauseMu.Unlock()
	if !t.paused {
		return t.scan()
	}
	members, err := t.signal(syscall.SIGSTOP)
	for i, m := range members {
		if m.PID != 0 && errors.Is(syscall.Kill(m.PID, 0), syscall.EPERM) { // PID 0 stands for processes that /proc hides
			_ = t.Cgroup.write("cgroup.freeze", "1") // older kernels lack this file
		} else if m.Hidden {
			members[i].Stopped = true // its state is unreadable, but SIGSTOP cannot be ignored
		}
	}
	return members, err
}

// Frozen reports whether all members are stopped. The state of members that /proc hides (hidepid)
// is unreadable. If a paused tree has such members, Frozen sends SIGSTOP again and then counts them
// as stopped.
func (t *Tree) Frozen() bool {
	members := t.liveMembers()
	if len(members) > 0 && !slices.ContainsFunc(members, func(m member) bool { return m.Hidden }) {
		return t.allStopped(members)
	}
	members, err := t.stopIfPaused()
	return err == nil && t.allStopped(members)
}

// allStopped reports whether none of the members can run. A parent in uninterruptible sleep
// (Blocked) with a stopped child counts as stopped: after vfork, which shells use, the parent
// sleeps until the child calls exec.
func (t *Tree) allStopped(members []member) bool {
	var frozenPIDs []int
	if t.Cgroup.Frozen() {
		frozenPIDs, _ = t.Cgroup.pids() // after an error, the processes count as running
	}
	for _, m := range members {
		inVfork := m.Blocked && slices.ContainsFunc(members, func(child member) bool { return child.Parent == m.PID && child.Stopped })
		if !m.Stopped && !inVfork && !slices.Contains(frozenPIDs, m.PID) {
			return false
		}
	}
	return true
}

// Resume sends the given signals and then SIGCONT to all members, and thaws the cgroup.
// wasFrozen is true if the cgroup was frozen or any member was stopped before the call.
func (t *Tree) Resume(signals ...syscall.Signal) (wasFrozen bool, _ error) {
	t.setPaused(false)
	wasFrozen = t.Cgroup.Frozen()
	members, err := t.signal(append(signals, syscall.SIGCONT)...)
	_ = t.Cgroup.write("cgroup.freeze", "0") // older kernels lack this file
	return wasFrozen || slices.ContainsFunc(members, func(m member) bool { return m.Stopped }), err
}

func (t *Tree) setPaused(paused bool) {
	t.pauseMu.Lock()
	defer t.pauseMu.Unlock()
	t.paused = paused
}
