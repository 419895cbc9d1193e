//go:build !linux

package register

import "syscall"

// withParentDeathSignal returns a unchanged. Only Linux can signal a child process when its parent
// dies, so on this system the child keeps running if the parent is killed.
func withParentDeathSignal(a *syscall.SysProcAttr) *syscall.SysProcAttr { return a }
