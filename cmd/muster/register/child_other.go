//go:build !linux

package register

import "syscall"

// withParentDeathSignal returns attr unchanged. Only Linux can signal a child process when its
// parent dies, so on this system the child keeps running if the parent is killed.
func withParentDeathSignal(attr *syscall.SysProcAttr) *syscall.SysProcAttr { return attr }
