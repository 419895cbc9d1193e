package runner

import (
	"context"
	"os"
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
			return err != nil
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
