// Package process identifies, finds, pauses and stops the processes that Muster starts on a host:
// agents and hooks.
//
// Both can outlive the Muster process that started them, and the kernel reuses pids, so a process
// is always identified by an [ID]. A [Mark] in the environment lets a restarted Muster find its
// processes again. A [Tree] pauses and stops an agent together with all of its descendants.
//
// The package reads /proc. It builds on other Unix systems, but finds no processes there.
package process

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// ID identifies a process within one boot of the host, even if its pid is later reused.
// Its JSON form is stored in the agents' state files.
type ID struct {
	PID     int    `json:"pid"`
	Started uint64 `json:"started"` // start time, in clock ticks since boot
}

// Stat is a snapshot of a process, read from /proc/PID/stat.
type Stat struct {
	ID
	Parent, Group, Session int

	Zombie  bool // the main thread has exited; other threads may still run and hold open ports
	Exited  bool // all threads have exited, but the parent has not reaped the process yet
	Stopped bool // stopped by a signal such as SIGSTOP
	Blocked bool // in uninterruptible sleep, where SIGSTOP takes no effect
	Hidden  bool // hidden by the hidepid mount option: only PID, Group, Session and Exited are valid
}

// ErrGone means that the process definitely does not exist. After any other error, such as running
// out of file descriptors, the process may still exist.
var ErrGone = errors.New("no such process")

// ErrHidden means that some process has the pid, but /proc hides it, so it cannot be identified.
var ErrHidden = errors.New("/proc hides it (hidepid); stop it by hand if it is the agent's, or let the hive see it")

// Root is the mount point of procfs. Tests replace it to simulate hidepid.
var Root = "/proc"

// File returns the path of a file in the /proc directory of a process.
func File(pid int, name string) string { return Root + "/" + strconv.Itoa(pid) + "/" + name }

// Self returns the ID of the calling process as /proc shows it. usable is false if /proc is missing
// or belongs to another pid namespace; the pids that it lists must then not be signalled.
func Self() (id ID, usable bool) {
	link, _ := os.Readlink("/proc/self") // a failure leaves pid 0
	pid, _ := strconv.Atoi(link)
	s, _ := ReadStat(pid)
	return s.ID, pid == os.Getpid()
}

// hidepidActive reports whether the hidepid mount option hides processes from the caller, by trying
// pid 1. If so, /proc hides even the caller's own descendants once they gain capabilities or change
// their user.
func hidepidActive() bool { return unix.Access(File(1, "stat"), unix.R_OK) != nil }

// ReadStat returns the state of the process that currently has pid, or [ErrGone] if there is none.
// For a process that /proc hides, it returns a partial state with Hidden set.
//
// This function dominates the cost of a health check, so it uses raw system calls and parses only
// the fields it needs. The prometheus/procfs equivalent takes more than twice as long.
func ReadStat(pid int) (Stat, error) {
	var text [1024]byte
	n := 0
	fd, err := syscall.Open(File(pid, "stat"), syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err == nil {
		n, err = syscall.Read(fd, text[:])
		_ = syscall.Close(fd)
	}
	if errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ESRCH) || errors.Is(err, os.ErrPermission) {
		// The process is either gone or hidden. These system calls also work for hidden processes.
		session, err := unix.Getsid(pid)
		group, err2 := unix.Getpgid(pid)
		if pid <= 0 || errors.Is(errors.Join(err, err2), syscall.ESRCH) {
			return Stat{}, ErrGone
		}
		return Stat{ID: ID{PID: pid}, Group: group, Session: session, Exited: hasExited(pid), Hidden: true}, nil
	}
	if err != nil {
		return Stat{}, fmt.Errorf("read the state of process %d: %w", pid, err)
	}
	return parseStat(pid, text[:n])
}

// parseStat parses the contents of /proc/PID/stat; see proc_pid_stat(5).
func parseStat(pid int, text []byte) (Stat, error) {
	// Skip the program name, which is in parentheses and may contain any character.
	f := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	if len(f) < 20 {
		return Stat{}, fmt.Errorf("read the state of process %d: its stat file has too few fields", pid)
	}
	state, threads := f[0], f[17]
	parent, err0 := strconv.Atoi(f[1])
	group, err1 := strconv.Atoi(f[2])
	session, err2 := strconv.Atoi(f[3])
	started, err3 := strconv.ParseUint(f[19], 10, 64)
	return Stat{
		ID: ID{pid, started}, Parent: parent, Group: group, Session: session,
		Zombie: state == "Z" || state == "X", Exited: state == "X" || state == "Z" && (threads == "1" || threads == "0"),
		Stopped: state == "T", Blocked: state == "D",
	}, errors.Join(err0, err1, err2, err3)
}

// Stat returns the state of the process, or [ErrGone] if it has exited or its pid has been reused.
//
// A process hidden by hidepid has no readable start time, so it is recognized only if it leads a
// session, as an agent's main process does, and carries the tag of id. The tag is a number derived
// from id that [ID.SetTag] stores in a resource limit of the process. For a hidden session leader
// without any tag, Stat returns the partial state and [ErrHidden].
func (id ID) Stat() (Stat, error) {
	s, err := ReadStat(id.PID)
	switch {
	case err != nil:
		return s, err
	case s.Exited:
	case s.ID == id:
		return s, nil
	case s.Hidden && s.Session == id.PID: // a session leader cannot leave its session
		switch readTag(id.PID) {
		case id.tag():
			return s, nil
		case 0:
			return s, fmt.Errorf("cannot identify process %d: %w", id.PID, ErrHidden)
		}
	}
	return Stat{}, ErrGone
}

// Gone reports whether the process has definitely exited. It returns false if that is uncertain.
func (id ID) Gone() bool {
	_, err := id.Stat()
	return errors.Is(err, ErrGone)
}

// Signal sends a signal to the process, unless it is hidden or its pid has been reused. On Linux,
// [os.FindProcess] opens a pidfd, so the pid cannot be reused between the check and the signal.
func (id ID) Signal(signal syscall.Signal) {
	handle, err := os.FindProcess(id.PID)
	if err != nil {
		return
	}
	if s, err := ReadStat(id.PID); err == nil && s.ID == id {
		_ = handle.Signal(signal) // callers check the process's state afterwards
	}
	_ = handle.Release()
}

// listPIDs returns the pids of all processes that /proc shows.
func listPIDs() ([]int, error) {
	dir, err := os.Open(Root)
	if err != nil {
		return nil, err
	}
	names, err := dir.Readdirnames(0)
	return parsePIDs(names), errors.Join(err, dir.Close())
}

// listChildren returns the pids of a visible process's children, including hidden children.
func listChildren(pid int) (pids []int) {
	files, _ := filepath.Glob(File(pid, "task/*/children"))
	for _, file := range files {
		text, _ := os.ReadFile(file) // the thread may have exited
		pids = append(pids, parsePIDs(strings.Fields(string(text)))...)
	}
	return pids
}

// parsePIDs converts words to pids, skipping words that are not positive integers.
func parsePIDs(words []string) (pids []int) {
	for _, word := range words {
		if pid, err := strconv.Atoi(word); err == nil && pid > 0 {
			pids = append(pids, pid)
		}
	}
	return pids
}
