package register

import "syscall"

// withParentDeathSignal makes the child, the server program that `muster register` runs, receive
// SIGTERM if this process is killed. Otherwise the child would keep running unsupervised, and the
// child of a restarted `muster register` could not bind the same port.
func withParentDeathSignal(a *syscall.SysProcAttr) *syscall.SysProcAttr {
	a.Pdeathsig = syscall.SIGTERM
	return a
}
