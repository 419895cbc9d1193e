package natstest

import (
	"os"
	"syscall"
	"testing"
)

const (
	tmpfsDir     = "/dev/shm"
	minFreeBytes = 8 << 30 // with less free space, JetStream's default storage limit could be too low for tests
)

// storeDir returns a JetStream store directory that is removed when the test ends. It prefers the
// in-memory file system at tmpfsDir, because a server syncs many small files. It falls back to
// t.TempDir in benchmarks, if TMPDIR is set, or if tmpfsDir has less than minFreeBytes free.
func storeDir(t testing.TB) string {
	var fs syscall.Statfs_t
	if _, isBenchmark := t.(*testing.B); isBenchmark || os.Getenv("TMPDIR") != "" ||
		syscall.Statfs(tmpfsDir, &fs) != nil || fs.Bavail*uint64(fs.Bsize) < minFreeBytes {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(tmpfsDir, "natstest-")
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
