//go:build amd64 || arm64

package sandbox

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file has the kernel confine the process, in case a module escapes from its engine. Landlock and
// seccomp each deny files and TCP. Only seccomp denies all other sockets, and new processes.

// landlockRights returns what a version of Landlock can deny.
func landlockRights(version uintptr) unix.LandlockRulesetAttr {
	rights := unix.LandlockRulesetAttr{Handled_access_fs: unix.LANDLOCK_ACCESS_FS_REFER - 1} // all of version 1
	if version >= 3 {
		rights.Handled_access_fs |= unix.LANDLOCK_ACCESS_FS_TRUNCATE
	}
	if version >= 4 {
		rights.Handled_access_net = unix.LANDLOCK_ACCESS_NET_BIND_TCP | unix.LANDLOCK_ACCESS_NET_CONNECT_TCP
	}
	if version >= 6 {
		rights.Scoped = unix.LANDLOCK_SCOPE_ABSTRACT_UNIX_SOCKET
	}

	return rights
}

// applyLandlock enforces a ruleset that allows nothing.
func applyLandlock() error {
	version, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION)
	if errno != 0 {
		return errno
	}

	rights := landlockRights(version)
	ruleset, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&rights)), unsafe.Sizeof(rights), 0)
	if errno != 0 {
		return errno
	}
	defer unix.Close(int(ruleset)) //nolint:errcheck // nothing was written

	if version >= 8 { // the kernel can reach all threads
		return withoutNewPrivileges(func() error {
			_, _, errno := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, ruleset, unix.LANDLOCK_RESTRICT_SELF_TSYNC, 0)
			return errorOf(errno)
		})
	}

	_, _, errno = syscall.AllThreadsSyscall6(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0, 0)
	if errno == unix.ENOTSUP { // with cgo, Go does not know all threads
		return errors.New("on this kernel, it needs a build with CGO_ENABLED=0")
	}
	if errno != 0 {
		return errno
	}

	_, _, errno = syscall.AllThreadsSyscall(unix.SYS_LANDLOCK_RESTRICT_SELF, ruleset, 0, 0)

	return errorOf(errno)
}

// withoutNewPrivileges calls restrict on a thread that can gain no privileges, as the kernel requires.
func withoutNewPrivileges(restrict func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()

	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}

	return restrict()
}

func errorOf(errno syscall.Errno) error {
	if errno == 0 {
		return nil
	}

	return errno
}

// allowedCalls may have any arguments.
var allowedCalls = []uint32{
	// The Go runtime and the engines.
	unix.SYS_READ, unix.SYS_WRITE, unix.SYS_CLOSE, unix.SYS_FUTEX, unix.SYS_NANOSLEEP, unix.SYS_SCHED_YIELD,
	unix.SYS_MMAP, unix.SYS_MUNMAP, unix.SYS_MPROTECT, unix.SYS_MADVISE,
	unix.SYS_EPOLL_PWAIT, unix.SYS_EPOLL_CREATE1, unix.SYS_EPOLL_CTL, unix.SYS_EVENTFD2,
	unix.SYS_RT_SIGRETURN, unix.SYS_RT_SIGPROCMASK, unix.SYS_RT_SIGACTION, unix.SYS_SIGALTSTACK, unix.SYS_RESTART_SYSCALL,
	unix.SYS_GETPID, unix.SYS_GETTID, unix.SYS_GETRANDOM, unix.SYS_CLOCK_GETTIME, unix.SYS_EXIT, unix.SYS_EXIT_GROUP,
	// The C library, in a build with cgo or the race detector.
	unix.SYS_RSEQ, unix.SYS_SET_ROBUST_LIST, unix.SYS_BRK, unix.SYS_CLOCK_NANOSLEEP, unix.SYS_SCHED_GETAFFINITY,
}

// seccompFilter returns the program that judges each system call. It fails a call instead of killing
// the process, because a package of nats-server opens a file every second from its init on.
func seccompFilter(pid uint32) []unix.SockFilter {
	type code = []unix.SockFilter
	load := func(offset uint32) code { return code{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: offset}} }
	result := func(action uint32) code { return code{{Code: unix.BPF_RET, K: action}} }
	when := func(test uint16, value uint32, then ...code) code {
		body := slices.Concat(then...)
		return append(code{{Code: unix.BPF_JMP | test, K: value, Jf: uint8(len(body))}}, body...)
	}

	const number, architecture, firstArgument = 0, 4, 16 // offsets in struct seccomp_data
	allow := result(unix.SECCOMP_RET_ALLOW)
	deny := result(unix.SECCOMP_RET_ERRNO | uint32(unix.EPERM))

	calls := load(number)
	for _, call := range allowedCalls {
		calls = append(calls, when(unix.BPF_JEQ, call, allow)...)
	}
	calls = slices.Concat(calls,
		when(unix.BPF_JEQ, unix.SYS_TGKILL, load(firstArgument), when(unix.BPF_JEQ, pid, allow), deny),
		when(unix.BPF_JEQ, unix.SYS_CLONE, load(firstArgument), when(unix.BPF_JSET, unix.CLONE_THREAD, allow), deny),
		// A filter cannot read the flags of clone3. After this error, the C library uses clone.
		when(unix.BPF_JEQ, unix.SYS_CLONE3, result(unix.SECCOMP_RET_ERRNO|uint32(unix.ENOSYS))),
	)

	native := uint32(unix.AUDIT_ARCH_X86_64)
	if runtime.GOARCH == "arm64" {
		native = unix.AUDIT_ARCH_AARCH64
	}

	return slices.Concat(load(architecture), when(unix.BPF_JEQ, native, calls), deny)
}

func applySeccomp() error {
	filter := seccompFilter(uint32(os.Getpid()))
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}

	return withoutNewPrivileges(func() error {
		thread, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program)))
		if errno == 0 && thread != 0 {
			return fmt.Errorf("thread %d has another filter", thread)
		}

		return errorOf(errno)
	})
}
