package disk

import (
	"errors"
	"syscall"
	"testing"
)

func TestLock_CloseUnlocksWhileAChildHasTheFile(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		held, err := Lock(dir)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := Lock(dir); !errors.Is(err, ErrLocked) {
			t.Errorf("a second lock: %v", err)
		}
		inherited, err := syscall.Dup(int(held.(lock).file.Fd()))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = syscall.Close(inherited) })
		if err := held.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
