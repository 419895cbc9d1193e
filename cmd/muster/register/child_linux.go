package register

import "syscall"

// endsWithUs has a program get SIGTERM when we are killed: nobody would find it, and it would keep its port from the next one.
func endsWithUs(a *syscall.SysProcAttr) *syscall.SysProcAttr {
	a.Pdeathsig = syscall.SIGTERM
	return a
}
