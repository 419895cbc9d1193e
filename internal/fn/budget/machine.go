// Package budget derives the node's budget from its machine, and applies it to what functions do within
// the node's own process: fetches and checks against schemas. Package child applies it to their
// processes, and package fair has the decisions. Start with [Limits].
package budget

import (
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"muster/internal/fn/budget/fair"
)

// Limits returns the budget of this process.
var Limits = sync.OnceValue(func() fair.Limits {
	m := readMachine(os.DirFS("/"))
	m.Cores = runtime.GOMAXPROCS(0) // Go applies the cgroup's limit

	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) == nil {
		m.Files = int64(min(files.Cur, math.MaxInt32))
	}

	return fair.LimitsOf(m)
})

// assumedMemory is for a system without /proc.
const assumedMemory = 4 << 30

// readMachine returns the memory and the threads that this process and its children may use.
func readMachine(root fs.FS) fair.Machine {
	m := fair.Machine{Memory: assumedMemory, Threads: math.MaxInt64}

	var kibibytes int64
	if _, err := fmt.Sscanf(readText(root, "proc/meminfo"), "MemTotal: %d", &kibibytes); err == nil {
		m.Memory = kibibytes << 10
	}

	for line := range strings.SplitSeq(readText(root, "proc/self/cgroup"), "\n") {
		fields := strings.SplitN(line, ":", 3) // id, controllers and path; cgroup v2 names no controllers
		if len(fields) < 3 || !slices.Contains([]string{"", "memory", "pids"}, fields[1]) {
			continue
		}

		mount := path.Join("sys/fs/cgroup", fields[1])
		for dir := path.Join(mount, fields[2]); strings.HasPrefix(dir, mount); dir = path.Dir(dir) {
			m.Threads = min(m.Threads, readLimit(root, dir+"/pids.max"))
			for _, name := range []string{"memory.max", "memory.high", "memory.limit_in_bytes"} {
				m.Memory = min(m.Memory, readLimit(root, path.Join(dir, name)))
			}
		}
	}

	return m
}

// readLimit returns the largest number if the file is missing or says "max".
func readLimit(root fs.FS, name string) int64 {
	limit, err := strconv.ParseInt(readText(root, name), 10, 64)
	if err != nil {
		return math.MaxInt64
	}

	return limit
}

func readText(root fs.FS, name string) string {
	text, _ := fs.ReadFile(root, name) // a missing file sets no limit
	return strings.TrimSpace(string(text))
}
