//go:build !linux

package child

import "syscall"

func processAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

func setNiceness(group, niceness int) {
	if own, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0); err == nil {
		_ = syscall.Setpriority(syscall.PRIO_PGRP, group, own+niceness) // the limits hold without it
	}
}

func allowPreemption(int) {}
