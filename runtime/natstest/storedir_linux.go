package natstest

import (
	"os"
	"syscall"
	"testing"
)

const (
	sharedMemory = "/dev/shm"
	leastFree    = 8 << 30 // JetStream derives its storage limit from the free space
)

// storeDir returns a directory that is removed when the test ends. It is in memory if there is room
// and TMPDIR does not say otherwise, because a server syncs many small files.
func storeDir(t testing.TB) string {
	var fs syscall.Statfs_t
	if _, isBenchmark := t.(*testing.B); isBenchmark || os.Getenv("TMPDIR") != "" ||
		syscall.Statfs(sharedMemory, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < leastFree {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(sharedMemory, "natstest-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Errorf("natstest: remove the store: %v", err)
		}
	})
	return dir
}
