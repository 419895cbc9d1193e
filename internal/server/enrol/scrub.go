package enrol

import (
	"bytes"
	"os"
	"strconv"
	"strings"
)

// minScrubbed is below the length of any token. A shorter text could also be part of another argument.
const minScrubbed = 64

// scrubToken overwrites a token in this process's initial arguments and environment. Linux shows
// those under /proc for as long as the process runs, so an agent could otherwise read a token that
// enrols further hosts. On other systems it does nothing.
func scrubToken(token string) {
	if len(token) < minScrubbed {
		return
	}
	stat, err := os.ReadFile("/proc/self/stat")
	if err != nil {
		return
	}
	memory, err := os.OpenFile("/proc/self/mem", os.O_RDWR, 0)
	if err != nil {
		return
	}
	defer memory.Close() //nolint:errcheck // writes are not buffered

	// In proc_pid_stat(5), the fields after the command's name begin with number 3. Field 48 is the
	// address of the arguments, and field 50 that of the environment.
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	for field, file := range map[int]string{48: "/proc/self/cmdline", 50: "/proc/self/environ"} {
		text, _ := os.ReadFile(file)
		if at := bytes.Index(text, []byte(token)); at >= 0 && len(fields) > field-3 {
			if start, err := strconv.ParseInt(fields[field-3], 10, 64); err == nil && start > 0 {
				_, _ = memory.WriteAt(bytes.Repeat([]byte("x"), len(token)), start+int64(at))
			}
		}
	}
}
