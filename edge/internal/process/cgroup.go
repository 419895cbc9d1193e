package process

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Cgroup is the directory of a cgroup v2. The zero value means no cgroup: it contains no processes
// and ignores writes.
//
// If systemd delegates a cgroup to the hive, each agent runs in a child cgroup. Muster enables no
// controllers, so the kernel's "no internal processes" rule does not apply: the hive itself can
// stay in the parent cgroup, and systemd can restart it there.
type Cgroup string

// CgroupOf returns the cgroup of a process on a unified or hybrid hierarchy, or "" if it has none.
func CgroupOf(pid int) Cgroup {
	text, _ := os.ReadFile(File(pid, "cgroup"))
	for line := range strings.Lines(string(text)) {
		path, ok := strings.CutPrefix(strings.TrimSpace(line), "0::")
		if !ok {
			continue
		}
		for _, mount := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
			if c := Cgroup(filepath.Join(mount, path)); unix.Access(c.file("cgroup.controllers"), unix.F_OK) == nil {
				return c
			}
		}
	}
	return ""
}

// Delegated reports whether the cgroup was delegated to this process. Write access alone does not
// prove that: root has it everywhere, and a user has it throughout the tree of `systemd --user`.
func (c Cgroup) Delegated() bool {
	if c == "" || unix.Access(c.file("cgroup.procs"), unix.W_OK) != nil {
		return false
	}
	owned := func(dir string) bool {
		var info unix.Stat_t
		return unix.Stat(dir, &info) == nil && int(info.Uid) == os.Geteuid()
	}
	// Accept systemd's extended attribute for Delegate=yes, or a non-root user who owns c but not
	// its parent.
	return hasDelegateXattr(string(c)) || os.Geteuid() != 0 && owned(string(c)) && !owned(filepath.Dir(string(c)))
}

// childName names the cgroup of an agent whose main process is leader. The name includes the PID
// and the start time, so it differs for each start of the agent, and a restarted hive can derive it
// from the agent's state file.
func childName(agent string, leader ID) string {
	return fmt.Sprintf("agent-%s.%d.%d", agent, leader.PID, leader.Started)
}

// CreateChild creates a cgroup below c for an agent and moves leader, its main process, into it.
// It returns "" if c is "" or on error.
func (c Cgroup) CreateChild(agent string, leader ID) (Cgroup, error) {
	if c == "" {
		return "", nil
	}
	child := Cgroup(c.file(childName(agent, leader)))
	err := os.Mkdir(string(child), 0o755)
	if err == nil {
		err = child.write("cgroup.procs", fmt.Sprint(leader.PID))
	}
	if err != nil {
		child.Remove()
		return "", err
	}
	return child, nil
}

// FindChild returns the cgroup that an earlier hive process created with [Cgroup.CreateChild]. It
// looks at the leader's current cgroup, which may have a parent other than c, and then below c. It
// returns "" if it finds none, or if the calling process is inside the agent's cgroup and would
// therefore be killed along with the agent.
func (c Cgroup) FindChild(agent string, leader ID) Cgroup {
	name := childName(agent, leader)
	if strings.Contains(string(CgroupOf(os.Getpid())), name) {
		return ""
	}
	if child := CgroupOf(leader.PID); filepath.Base(string(child)) == name {
		return child
	}
	if c != "" && unix.Access(c.file(name), unix.F_OK) == nil {
		return Cgroup(c.file(name))
	}
	return ""
}

func (c Cgroup) file(name string) string { return filepath.Join(string(c), name) }

func (c Cgroup) write(name, value string) error {
	if c == "" {
		return nil
	}
	return os.WriteFile(c.file(name), []byte(value), 0o600)
}

// subtree returns c and all cgroups below it, parents first.
func (c Cgroup) subtree() (all []Cgroup) {
	if c == "" {
		return nil
	}
	_ = filepath.WalkDir(string(c), func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			all = append(all, Cgroup(path))
		}
		return nil
	})
	return all
}

// pids returns the processes in c and in all cgroups below it.
func (c Cgroup) pids() (all []int, _ error) {
	for _, sub := range c.subtree() {
		text, err := os.ReadFile(sub.file("cgroup.procs"))
		// Ignore nested cgroups that are unreadable (threaded or private), and a cgroup that systemd
		// has removed because it was empty.
		if err != nil && sub == c && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENODEV) {
			return nil, err
		}
		all = append(all, parsePIDs(strings.Fields(string(text)))...)
	}
	return all, nil
}

// Frozen reports whether the cgroup freezer has suspended the cgroup.
func (c Cgroup) Frozen() bool {
	if c == "" {
		return false
	}
	events, _ := os.ReadFile(c.file("cgroup.events"))
	return strings.Contains(string(events), "frozen 1")
}

// Remove deletes c and the cgroups below it, except for those that still contain processes.
func (c Cgroup) Remove() {
	for _, sub := range slices.Backward(c.subtree()) {
		_ = syscall.Rmdir(string(sub))
	}
}
