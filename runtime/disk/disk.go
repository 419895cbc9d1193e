// Package disk manages a process's state directory. [Lock] gives one process exclusive use of the
// directory, and [Replace] writes files atomically and durably.
package disk

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// ErrLocked is returned by [Lock] if the directory is already locked.
var ErrLocked = errors.New("directory is locked by another process")

// Lock creates dir if necessary and locks it exclusively, without blocking. The lock is held until
// the returned Closer is closed or the process exits for any reason.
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

// Close unlocks explicitly before it closes the file. A child process between fork and exec has a
// copy of the file descriptor, which would otherwise keep the lock held.
func (l lock) Close() error {
	return errors.Join(syscall.Flock(int(l.file.Fd()), syscall.LOCK_UN), l.file.Close())
}

// Unfinished is the suffix of the temporary file that [Replace] writes. A file with this suffix
// that is left after a crash can be ignored.
const Unfinished = ".new"

// Replace atomically replaces the contents of file, with permissions for its owner only. After a
// successful return, the new contents survive a power loss. After an error, the file has either the
// old or the new contents.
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

// Sync flushes dir's entries to disk, so that file creations, renames and removals in it survive a
// power loss. Given a file, it flushes the contents.
func Sync(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
