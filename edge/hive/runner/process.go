package runner

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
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
}

// errGone says that a process is certainly not there. After other errors, as when no file can be opened, it may well be.
var errGone = errors.New("no such process")

// statOf is most of what a look costs, so it does without an [os.File].
func statOf(pid int) (stat, error) {
	var text [1024]byte
	n := 0
	fd, err := syscall.Open("/proc/"+strconv.Itoa(pid)+"/stat", syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err == nil {
		n, err = syscall.Read(fd, text[:])
		_ = syscall.Close(fd)
	}
	if errors.Is(err, syscall.ENOENT) || errors.Is(err, syscall.ESRCH) {
		return stat{}, errGone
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

// now is how the process is; errGone when it has ended, whoever has its id now.
func (p process) now() (stat, error) {
	s, err := statOf(p.PID)
	if err == nil && (s.process != p || s.ended) {
		return stat{}, errGone
	}
	return s, err
}

func (p process) gone() bool {
	_, err := p.now()
	return errors.Is(err, errGone)
}

// pids lists the processes of the host.
func pids() ([]int, error) {
	dir, err := os.Open("/proc")
	if err != nil {
		return nil, err
	}
	names, err := dir.Readdirnames(0)
	var all []int
	for _, name := range names {
		if pid, err := strconv.Atoi(name); err == nil {
			all = append(all, pid)
		}
	}
	return all, errors.Join(err, dir.Close())
}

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
	env, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/environ") // it has ended, or is somebody else's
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
