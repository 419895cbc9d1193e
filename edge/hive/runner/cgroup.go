package runner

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

// cgroup is the folder of a cgroup v2. The zero value is no cgroup: it is empty and ignores writes.
//
// The runner enables no controllers, so the hive can stay in the parent of its agents' cgroups, and
// systemd can restart it there.
type cgroup string

// cgroupOf returns the cgroup of a process, on a unified or hybrid hierarchy.
func cgroupOf(pid int) cgroup {
	text, _ := os.ReadFile(procFile(pid, "cgroup"))
	for line := range strings.Lines(string(text)) {
		path, ok := strings.CutPrefix(strings.TrimSpace(line), "0::")
		if !ok {
			continue
		}
		for _, mount := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"} {
			if c := cgroup(filepath.Join(mount, path)); unix.Access(c.file("cgroup.controllers"), unix.F_OK) == nil {
				return c
			}
		}
	}
	return ""
}

// delegated reports whether the cgroup was handed to this process to manage. Write access is not
// enough: root has that everywhere, and a user throughout the tree of `systemd --user`.
func (c cgroup) delegated() bool {
	if c == "" || unix.Access(c.file("cgroup.procs"), unix.W_OK) != nil {
		return false
	}
	owned := func(dir string) bool {
		var info unix.Stat_t
		return unix.Stat(dir, &info) == nil && int(info.Uid) == os.Geteuid()
	}
	return markedDelegated(string(c)) || os.Geteuid() != 0 && owned(string(c)) && !owned(filepath.Dir(string(c)))
}

// cgroupName is unique to one run of an agent, so the next hive finds the cgroup from the note.
func cgroupName(agent string, first process) string {
	return fmt.Sprintf("agent-%s.%d.%d", agent, first.PID, first.Started)
}

// contain moves a new first process into a cgroup of its own, if one is delegated to the hive.
func (r *Runner) contain(agent string, first process) cgroup {
	if r.cgroup == "" {
		return ""
	}
	c := cgroup(r.cgroup.file(cgroupName(agent, first)))
	err := os.Mkdir(string(c), 0o755)
	if err == nil {
		err = c.write("cgroup.procs", fmt.Sprint(first.PID))
	}
	if err != nil {
		r.Log.Warn("cannot create a cgroup; tracking the agent by ancestry and mark", "agent", agent, "cause", err)
		c.remove()
		return ""
	}
	return c
}

// findCgroup returns the cgroup that an earlier hive made for a run, unless this hive is inside it.
func (r *Runner) findCgroup(agent string, first process) cgroup {
	name := cgroupName(agent, first)
	if strings.Contains(string(cgroupOf(os.Getpid())), name) {
		return ""
	}
	if c := cgroupOf(first.PID); filepath.Base(string(c)) == name {
		return c
	}
	if r.cgroup != "" && unix.Access(r.cgroup.file(name), unix.F_OK) == nil {
		return cgroup(r.cgroup.file(name))
	}
	return ""
}

func (c cgroup) file(name string) string { return filepath.Join(string(c), name) }

func (c cgroup) write(name, value string) error {
	if c == "" {
		return nil
	}
	return os.WriteFile(c.file(name), []byte(value), 0o600)
}

// subtree lists the cgroup and those that the agent made below it, parents first.
func (c cgroup) subtree() (all []cgroup) {
	if c == "" {
		return nil
	}
	_ = filepath.WalkDir(string(c), func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			all = append(all, cgroup(path))
		}
		return nil
	})
	return all
}

func (c cgroup) pids() (all []int, _ error) {
	for _, sub := range c.subtree() {
		text, err := os.ReadFile(sub.file("cgroup.procs"))
		// A nested cgroup may be threaded or private, and systemd removes empty ones.
		if err != nil && sub == c && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENODEV) {
			return nil, err
		}
		all = append(all, parsePIDs(strings.Fields(string(text)))...)
	}
	return all, nil
}

func (c cgroup) frozen() bool {
	if c == "" {
		return false
	}
	events, _ := os.ReadFile(c.file("cgroup.events"))
	return strings.Contains(string(events), "frozen 1")
}

// Older kernels lack cgroup.freeze and cgroup.kill. Callers also send signals, and check the effect.

func (c cgroup) freeze() { _ = c.write("cgroup.freeze", "1") }
func (c cgroup) thaw()   { _ = c.write("cgroup.freeze", "0") }
func (c cgroup) kill()   { _ = c.write("cgroup.kill", "1") }

// remove deletes the empty cgroups of the subtree.
func (c cgroup) remove() {
	for _, sub := range slices.Backward(c.subtree()) {
		_ = syscall.Rmdir(string(sub))
	}
}
