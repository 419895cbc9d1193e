package runner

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

// process is a process that is no other since the host booted, though ids are used again.
type process struct {
	PID     int    `json:"pid"`
	Started uint64 `json:"started"` // in ticks since the boot
}

// stat is what /proc says of a process.
type stat struct {
	process
	parent, group, session int
	ended, frozen          bool
	blocked                bool // in the kernel, where it cannot be frozen
	hidden                 bool // by hidepid: only pid, group, session and ended are known
}

// errGone says that a process is certainly not there. After other errors, as when no file can be opened, it may well be.
var errGone = errors.New("no such process")

// errHidden means that some process has the pid, but its identity cannot be verified.
var errHidden = errors.New("/proc hides it (hidepid); stop it by hand if it is the agent's, or let the hive see it")

// procDir is replaced by tests.
var procDir = "/proc"

func procFile(pid int, name string) string { return procDir + "/" + strconv.Itoa(pid) + "/" + name }

// procHides reports whether /proc is mounted with hidepid. It then also hides the hive's own
// descendants if they gain capabilities or change their user.
func procHides() bool { return unix.Access(procFile(1, "stat"), unix.R_OK) != nil }

// hiddenStat asks the kernel about a pid that /proc does not show.
func hiddenStat(pid int) (stat, error) {
	session, err := unix.Getsid(pid)
	group, err2 := unix.Getpgid(pid)
	if err = errors.Join(err, err2); pid <= 0 || errors.Is(err, syscall.ESRCH) {
		return stat{}, errGone
	}
	return stat{process: process{PID: pid}, group: group, session: session, ended: exited(pid), hidden: true}, nil
}

// statOf is most of what a look costs, so it does without an [os.File].
func statOf(pid int) (stat, error) {
	var text [1024]byte
	n := 0
	fd, err := syscall.Open(procFile(pid, "stat"), syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err == nil {
		n, err = syscall.Read(fd, text[:])
		_ = syscall.Close(fd)
	}
	if errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ESRCH) || errors.Is(err, os.ErrPermission) {
		return hiddenStat(pid)
	}
	if err != nil {
		return stat{}, fmt.Errorf("look at process %d: %w", pid, err)
	}
	return parseStat(pid, text[:n])
}

func parseStat(pid int, text []byte) (stat, error) {
	f := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:])) // anything may stand in the program's name
	if len(f) < 20 {
		return stat{}, fmt.Errorf("look at process %d: its stat cannot be read", pid)
	}
	parent, err0 := strconv.Atoi(f[1])
	group, err1 := strconv.Atoi(f[2])
	session, err2 := strconv.Atoi(f[3])
	started, err3 := strconv.ParseUint(f[19], 10, 64)
	return stat{
		process: process{pid, started}, parent: parent, group: group, session: session,
		ended:  f[0] == "X" || f[0] == "Z" && (f[17] == "1" || f[17] == "0"), // while other threads go on, they hold its ports
		frozen: f[0] == "T", blocked: f[0] == "D",
	}, errors.Join(err0, err1, err2, err3)
}

// now returns the state of a first process, or errGone once it has exited, whoever has its pid now.
func (p process) now() (stat, error) {
	s, err := statOf(p.PID)
	switch {
	case err != nil:
		return s, err
	case s.ended:
	case s.process == p:
		return s, nil
	case s.hidden && s.session == p.PID: // a first process cannot leave its session
		switch tagOf(p.PID) {
		case p.tag():
			return s, nil
		case 0:
			return s, fmt.Errorf("cannot identify process %d: %w", p.PID, errHidden)
		}
	}
	return stat{}, errGone
}

// signal signals the process unless its pid was reused. [os.FindProcess] pins it with a pidfd.
func (p process) signal(signal syscall.Signal) {
	handle, err := os.FindProcess(p.PID)
	if err != nil {
		return
	}
	if s, err := statOf(p.PID); err == nil && s.process == p {
		_ = handle.Signal(signal) // callers check the effect
	}
	_ = handle.Release()
}

// outOfReach reports whether the hive lacks permission to signal the process.
func (p process) outOfReach() bool { return errors.Is(syscall.Kill(p.PID, 0), syscall.EPERM) }

func (p process) gone() bool {
	_, err := p.now()
	return errors.Is(err, errGone)
}

// pids lists the processes of the host.
func pids() ([]int, error) {
	dir, err := os.Open(procDir)
	if err != nil {
		return nil, err
	}
	names, err := dir.Readdirnames(0)
	return parsePIDs(names), errors.Join(err, dir.Close())
}

// childrenOf lists the children of a visible process, including hidden ones.
func childrenOf(pid int) (all []int) {
	files, _ := filepath.Glob(procFile(pid, "task/*/children"))
	for _, file := range files {
		text, _ := os.ReadFile(file) // the thread may have exited
		all = append(all, parsePIDs(strings.Fields(string(text)))...)
	}
	return all
}

func parsePIDs(words []string) (all []int) {
	for _, word := range words {
		if pid, err := strconv.Atoi(word); err == nil && pid > 0 {
			all = append(all, pid)
		}
	}
	return all
}

// tagBase puts tags far above any limit that a person would set.
const tagBase = 1 << 62

// tag identifies a run where its mark is unreadable: nginx and Redis overwrite their environment to
// set a process title, and `env -i` clears it. The tag is stored as the soft RLIMIT_LOCKS, which
// all descendants inherit and Linux does not enforce. A pid has at most 22 bits.
func (p process) tag() uint64 { return tagBase | p.Started<<22 | uint64(p.PID) }

// markName is the variable that holds an agent's mark. What the agent starts inherits it.
const markName = "MUSTER_MARK"

// mark says whose a process is: after its first process has ended, and where the store is damaged.
type mark struct {
	store, agent, program string
	first                 process
}

func (m mark) String() string {
	return fmt.Sprintf("%s=%s %s %s %d %d", markName, m.store, m.agent, m.program, m.first.PID, m.first.Started)
}

// markOf reads a process's mark; zero for none.
func markOf(pid int) (m mark) {
	env, _ := os.ReadFile(procFile(pid, "environ")) // it has ended, or is somebody else's
	for v := range strings.SplitSeq(string(env), "\x00") {
		if value, ok := strings.CutPrefix(v, markName+"="); ok {
			if _, err := fmt.Sscan(value, &m.store, &m.agent, &m.program, &m.first.PID, &m.first.Started); err == nil {
				return m
			}
		}
	}
	return mark{}
}

// ErrUnsupported says that processes cannot be told apart on this host.
var ErrUnsupported = errors.New("running agents needs Linux, with the /proc of its own processes")

// bootID tells this boot of the host from all others.
func bootID() (string, error) {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if self, _ := os.Readlink("/proc/self"); err != nil || self != strconv.Itoa(os.Getpid()) {
		return "", ErrUnsupported
	}
	return string(bytes.TrimSpace(id)), nil
}
