package runner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// sleep returns when the process or ctx has ended, or at once where the kernel will not tell. It takes no thread, and works for a process that
// is not our child.
func (p process) sleep(ctx context.Context) {
	fd, err := unix.PidfdOpen(p.PID, unix.PIDFD_NONBLOCK)
	if err != nil {
		return
	}
	f := os.NewFile(uintptr(fd), "process")
	defer f.Close() //nolint:errcheck // nothing was written
	defer context.AfterFunc(ctx, func() { _ = f.Close() })()
	if c, err := f.SyscallConn(); err == nil {
		_ = c.Read(func(uintptr) bool {
			_, err := p.now()
			return err != nil && !errors.Is(err, errHidden)
		})
	}
}

// ownSession starts a process as the first of a session. One that is bound to us is killed when we are.
func ownSession(bound bool) *syscall.SysProcAttr {
	if bound {
		return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	}
	return &syscall.SysProcAttr{Setsid: true}
}

// exited reports whether a process is a zombie, without reading /proc.
func exited(pid int) bool {
	var child unix.Siginfo
	if unix.Waitid(unix.P_PID, pid, &child, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil) == nil {
		return child.Signo != 0
	}
	fd, err := unix.PidfdOpen(pid, 0)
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

// setTag gives a new first process its tag. If the hard limit forbids that, the mark has to do.
func (p process) setTag() {
	_ = unix.Prlimit(p.PID, unix.RLIMIT_LOCKS, &unix.Rlimit{Cur: p.tag(), Max: unix.RLIM_INFINITY}, nil)
}

// tagOf returns the tag that a process carries, or 0.
func tagOf(pid int) uint64 {
	var limit unix.Rlimit
	if errors.Is(unix.Prlimit(pid, unix.RLIMIT_LOCKS, nil, &limit), unix.EPERM) { // it runs as another user
		text, _ := os.ReadFile(procFile(pid, "limits"))
		_, line, _ := strings.Cut(string(text), "Max file locks")
		_, _ = fmt.Sscan(line, &limit.Cur) // "unlimited" leaves 0
	}
	if limit.Cur/tagBase != 1 {
		return 0
	}
	return limit.Cur
}

// markedDelegated reports whether systemd has marked a cgroup as that of a unit with Delegate=yes.
func markedDelegated(dir string) bool {
	for _, name := range []string{"user.delegate", "trusted.delegate"} {
		var value [1]byte
		if _, err := unix.Getxattr(dir, name, value[:]); err == nil && value[0] == '1' {
			return true
		}
	}
	return false
}

// punchHole frees the first bytes of a file, if its file system can.
func punchHole(f *os.File, size int64) {
	_ = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 0, size)
}

const seekData, seekHole = unix.SEEK_DATA, unix.SEEK_HOLE
