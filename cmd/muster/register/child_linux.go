package register

import "syscall"

// withParentDeathSignal makes a child process receive SIGTERM if this process is killed. Otherwise
// the child would run unsupervised and keep its replacement from binding the same port.
func withParentDeathSignal(a *syscall.SysProcAttr) *syscall.SysProcAttr {
	a.Pdeathsig = syscall.SIGTERM
	return a
}
