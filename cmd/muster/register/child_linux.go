package register

import "syscall"

// withParentDeathSignal makes the child, the server program that `muster register` runs, receive
// SIGTERM if this process is killed. Otherwise the child would run unsupervised and keep its
// replacement from binding the same port.
func withParentDeathSignal(a *syscall.SysProcAttr) *syscall.SysProcAttr {
	a.Pdeathsig = syscall.SIGTERM
	return a
}
