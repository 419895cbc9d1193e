//go:build !linux

package register

import "syscall"

// endsWithUs does nothing here: a program outlives our being killed.
func endsWithUs(a *syscall.SysProcAttr) *syscall.SysProcAttr { return a }
