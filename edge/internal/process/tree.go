package process

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/internal/ctxtime"
	"muster/runtime/backoff"
)

// Tree is the set of processes of one running agent: the leader, which was started in a new
// session, and all of its descendants, even if they leave that session. These processes are the
// tree's members. A scan finds them by searching /proc, which hides some processes if it is mounted
// with hidepid.
//
// This file waits for members to exit. members.go finds and signals them; freeze.go pauses them.
type Tree struct {
	Leader ID     // an ID identifies a process even if its pid is reused
	Cgroup Cgroup // the cgroup that was created for this tree, or ""

	isChild      bool        // the leader is a child of this process, so its exit status is available
	leaderExited atomic.Bool // set once the leader has exited, after which its pid may be reused
	peers        *sync.Map   // the trees of all agents, keyed by the pid of their live leader

	pauseMu sync.Mutex // guards paused; held while SIGSTOP is sent, so that none is sent after Resume
	paused  bool       // Freeze was called more recently than Resume

	mu          sync.Mutex
	known       []ID // the members that the last scan found
	hiddenGroup bool // the leader's process group may have members that /proc hides
}

// NewTree returns the tree of leader. isChild is true if the calling process started the leader.
// known lists processes that are already known to be members. All trees of a caller share the map
// peers, which lets a scan skip the sessions of other trees.
func NewTree(leader ID, isChild bool, cgroup Cgroup, known []ID, peers *sync.Map) *Tree {
	return &Tree{Leader: leader, isChild: isChild, Cgroup: cgroup, known: known, peers: peers}
}

// LeaderStat returns the state of the leader, or [ErrGone]. If /proc hides the process and nothing
// else proves that its pid was not reused, the error is [ErrHidden]. The caller must then neither
// signal the process nor start a second copy of the agent.
func (t *Tree) LeaderStat() (Stat, error) {
	if t.leaderExited.Load() {
		return Stat{}, ErrGone
	}
	s, err := t.Leader.Stat()
	if errors.Is(err, ErrHidden) { // the pid of a child cannot be reused until the child is reaped
		if inCgroup, _ := t.Cgroup.pids(); t.isChild || slices.Contains(inCgroup, s.PID) {
			return s, nil
		}
	}
	return s, err
}

// WaitLeader blocks until the leader exits and returns a description of the exit, such as
// "exit status 1". It returns "" if ctx is done first. Call it once for each tree.
func (t *Tree) WaitLeader(ctx context.Context) string {
	if _, err := t.LeaderStat(); err == nil || t.isChild {
		t.peers.Store(t.Leader.PID, t)
		t.mu.Lock()
		t.hiddenGroup = hidepidActive()
		t.mu.Unlock()
	}
	t.Leader.waitOnPidfd(ctx) // may return early, so the poll below confirms the exit
	if !poll(ctx, time.Time{}, treePollInterval, t.Leader.Gone) {
		return ""
	}
	t.leaderExited.Store(true)
	t.peers.CompareAndDelete(t.Leader.PID, t)
	// Scan before reaping. The zombie still reserves its pid, which proves that the remaining
	// processes in its session are members, even if nothing else identifies them.
	_, _ = t.scan()
	if !t.isChild {
		return unknownExit
	}
	exit := Reap(t.Leader.PID)
	if exit == "exit status 0" && len(t.liveMembers()) > 0 {
		exit += " (background processes are stopped; the command must stay in the foreground)"
	}
	return exit
}

// WaitOrKill waits until all members have exited, and sends SIGKILL to any that remain at killAt.
// killed is true if any did. It returns an error if ctx is done, or if members are still alive
// killTimeout after the first SIGKILL.
func (t *Tree) WaitOrKill(ctx context.Context, killAt time.Time) (killed bool, _ error) {
	scanFindsNone := func() bool {
		members, err := t.scan()
		return err == nil && len(members) == 0
	}
	// liveMembers rechecks only t.known, which is cheap
	allExited := func() bool { return len(t.liveMembers()) == 0 && scanFindsNone() }
	if poll(ctx, killAt, treePollInterval, allExited) || ctx.Err() != nil {
		return false, ctx.Err()
	}
	if !poll(ctx, time.Now().Add(killTimeout), treePollInterval, t.kill) && ctx.Err() == nil {
		return true, fmt.Errorf("processes of session %d are still running after SIGKILL", t.Leader.PID)
	}
	return true, ctx.Err()
}

// kill sends SIGKILL to all members, and reports whether the tree was already empty.
func (t *Tree) kill() (wasEmpty bool) {
	members, err := t.signal(syscall.SIGKILL)
	_ = t.Cgroup.write("cgroup.kill", "1") // older kernels lack this file
	if err != nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hiddenGroup = false // after SIGKILL, only zombies can keep the group in existence
	return len(members) == 0
}

// WaitOrKillGroup waits until a process group is empty. If the group still has processes at killAt,
// it sends them SIGKILL and returns. Unreaped zombies count as processes, so they can delay the
// return until killAt.
func WaitOrKillGroup(pgid int, killAt time.Time) {
	if !poll(context.Background(), killAt, groupPollInterval, func() bool { return syscall.Kill(-pgid, 0) != nil }) {
		_ = syscall.Kill(-pgid, syscall.SIGKILL)
	}
}

// Reap waits for a child process to exit and returns a description of the exit.
func Reap(pid int) string {
	for {
		var status syscall.WaitStatus
		switch _, err := syscall.Wait4(pid, &status, 0, nil); {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return unknownExit
		case status.Signaled():
			return fmt.Sprintf("signal: %s (%s)", status.Signal(), unix.SignalName(status.Signal()))
		default:
			return fmt.Sprintf("exit status %d", status.ExitStatus())
		}
	}
}

// Failed reports whether a description from [Tree.WaitLeader] is that of a non-zero exit status.
func Failed(exit string) bool {
	var status int
	_, _ = fmt.Sscanf(exit, "exit status %d", &status) // other exits leave 0
	return status != 0
}

const (
	unknownExit = "ended" // describes an exit whose status is unavailable

	killTimeout       = 10 * time.Second       // how long members may take to exit after SIGKILL
	treePollInterval  = 200 * time.Millisecond // longest pause between two polls of a tree
	groupPollInterval = 10 * time.Millisecond  // the same for a process group, which is cheaper to poll
)

// poll calls done until it returns true, with pauses that double from 1 ms up to maxInterval. It
// returns false if ctx is done or the deadline passes first. A zero deadline means no deadline.
func poll(ctx context.Context, deadline time.Time, maxInterval time.Duration, done func() bool) bool {
	for attempt := 0; !done(); attempt++ {
		if !deadline.IsZero() && !time.Now().Before(deadline) {
			return false
		}
		if !ctxtime.Sleep(ctx, backoff.After(attempt, time.Millisecond, maxInterval)) {
			return false
		}
	}
	return true
}
