package child

import "syscall"

// processAttributes ends a guest with its parent. One that loops would not notice the end of its input.
func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
