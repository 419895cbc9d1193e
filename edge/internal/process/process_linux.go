package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// This file wraps the system calls that exist only on Linux. process_other.go has their stubs.

// waitOnPidfd blocks until the process exits or ctx is done. It waits in Go's network poller, so it
// occupies no thread, and it works for processes that are not children of the caller. It returns
// early on any error, for example if the kernel has no pidfds, so callers must check for the exit.
func (id ID) waitOnPidfd(ctx context.Context) {
	fd, err := unix.PidfdOpen(id.PID, unix.PIDFD_NONBLOCK)
	if err != nil {
		return
	}
	f := os.NewFile(uintptr(fd), "process")
	defer f.Close() //nolint:errcheck // nothing was written
	defer context.AfterFunc(ctx, func() { _ = f.Close() })()
	if c, err := f.SyscallConn(); err == nil {
		_ = c.Read(func(uintptr) bool {
			// Returning true ends the wait. Stat fails once the process is gone. It also fails,
			// with ErrHidden, if /proc hides a process that may still be running; the wait then
			// continues.
			_, err := id.Stat()
			return err != nil && !errors.Is(err, ErrHidden)
		})
	}
}

// NewSession returns the attributes that start a process as the leader of a new session.
// If dieWithParent is true, the process receives SIGKILL when its parent exits.
func NewSession(dieWithParent bool) *syscall.SysProcAttr {
	if dieWithParent {
		return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	}
	return &syscall.SysProcAttr{Setsid: true}
}

// hasExited reports whether a process has exited, without reading /proc and without reaping it.
func hasExited(pid int) bool {
	var child unix.Siginfo
	if unix.Waitid(unix.P_PID, pid, &child, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil) == nil {
		return child.Signo != 0
	}
	fd, err := unix.PidfdOpen(pid, 0) // the process is not a child of the caller
	if err != nil {
		return errors.Is(err, unix.ESRCH)
	}
	defer unix.Close(fd) //nolint:errcheck // nothing was written
	for {
		if n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0); !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}

// SetTag stores the process's tag, a number derived from id, as its soft RLIMIT_LOCKS. Descendants
// inherit the limit, so readTag can attribute them to this process even if they clear their
// environment. If the hard limit forbids the change, the process stays untagged.
func (id ID) SetTag() {
	_ = unix.Prlimit(id.PID, unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: id.tag(), Max: unix.RLIM_INFINITY}, nil)
}

// readTag returns the tag that a process was given by [ID.SetTag] or inherited, or 0 if it has none.
func readTag(pid int) uint64 {
	var limit unix.Rlimit
	if errors.Is(unix.Prlimit(pid, unix.RLIMIT_LOCKS, nil, &limit), unix.EPERM) { // the process runs as another user
		text, _ := os.ReadFile(File(pid, "limits"))
		_, line, _ := strings.Cut(string(text), "Max file locks")
		_, _ = fmt.Sscan(line, &limit.Cur) // "unlimited" leaves 0
	}
	if limit.Cur/tagBase != 1 { // not in [tagBase, 2*tagBase), so an ordinary limit or RLIM_INFINITY
		return 0
	}
	return limit.Cur
}

// hasDelegateXattr reports whether a cgroup directory has the extended attribute that systemd sets
// for a unit with Delegate=yes.
func hasDelegateXattr(dir string) bool {
	for _, name := range []string{"user.delegate", "trusted.delegate"} {
		var value [1]byte
		if _, err := unix.Getxattr(dir, name, value[:]); err == nil && value[0] == '1' {
			return true
		}
	}
	return false
}
