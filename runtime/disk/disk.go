// Package disk keeps a process's own folder: for one process at a time, with files that are whole whenever the power fails.
package disk

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// ErrLocked says that a folder is somebody else's.
var ErrLocked = errors.New("another process uses it")

// Lock makes a folder if need be, and keeps it to this process until what it returns is closed, or the process ends in any way.
func Lock(dir string) (io.Closer, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	switch err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); {
	case errors.Is(err, syscall.EWOULDBLOCK):
		return nil, errors.Join(ErrLocked, f.Close())
	case err != nil:
		return nil, errors.Join(err, f.Close())
	}
	return lock{f}, nil
}

type lock struct{ file *os.File }

// Close unlocks first: a child that is just being started has a copy of the file, which would keep the lock.
func (l lock) Close() error {
	return errors.Join(syscall.Flock(int(l.file.Fd()), syscall.LOCK_UN), l.file.Close())
}

// Unfinished is added to the name of a file that is being written. What a crash leaves of it means nothing.
const Unfinished = ".new"

// Replace gives a file new content, for its owner only. When it returns, that holds through a loss of power; when it fails, the file has
// the new content or the old.
func Replace(file string, content []byte) error {
	f, err := os.OpenFile(file+Unfinished, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if _, err = f.Write(content); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Rename(file+Unfinished, file); err != nil {
		return err
	}
	return Sync(filepath.Dir(file))
}

// Sync makes the names in a folder stay.
func Sync(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
