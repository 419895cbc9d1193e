package child

import (
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// processAttributes ends a guest with its parent. One that loops would not notice the end of its input.
func processAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// setNiceness sets that of a process group, relative to this process. Raising it needs no privilege,
// and the limits hold if it fails.
func setNiceness(group, niceness int) {
	if own, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0); err == nil { // Linux returns 20 minus the niceness
		_ = syscall.Setpriority(syscall.PRIO_PGRP, group, 20-own+niceness)
	}
}

// allowPreemption gives a process a longer time slice than the default. Since Linux 6.12, a thread that
// wakes up may then interrupt it, instead of waiting for the end of the slice whatever the niceness.
func allowPreemption(pid int) {
	const slice = 4 * time.Millisecond

	for _, dir := range threadsOf(pid) {
		thread, err := strconv.Atoi(filepath.Base(dir))
		if err != nil {
			continue
		}

		if attributes, err := unix.SchedGetAttr(thread, 0); err == nil {
			attributes.Runtime = uint64(slice)
			_ = unix.SchedSetAttr(thread, attributes, 0) // the thread may have ended
		}
	}
}
