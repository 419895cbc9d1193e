package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/term"

	"muster/internal/server/backup"
)

// openBackup reads and checks the backup that --restore names, which is standard input for "-". The
// caller closes the result's file after the restore.
func openBackup(ctx context.Context, name string, stdin io.Reader, store string) (*backup.File, io.Closer, error) {
	var opened *backup.File
	var file *os.File
	done := make(chan error, 1)
	go func() { // neither opening nor reading a pipe can be cancelled
		var err error
		opened, file, err = readBackup(name, stdin, store)
		if err != nil && file != nil {
			_ = file.Close() // its contents are not needed
		}
		done <- err
	}()
	select {
	case err := <-done:
		return opened, file, err
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
}

func readBackup(name string, in io.Reader, store string) (opened *backup.File, file *os.File, err error) {
	if name != "-" {
		if in, err = os.Open(name); err != nil {
			return nil, nil, err
		}
	}
	if file, isFile := in.(*os.File); isFile {
		if term.IsTerminal(int(file.Fd())) {
			return nil, nil, errors.New("it is a terminal; pipe the backup into the command")
		} else if at, err := file.Seek(0, io.SeekCurrent); err == nil && at == 0 {
			opened, err = backup.Open(file)
			return opened, file, err
		}
		defer file.Close() //nolint:errcheck // the file is only read
	}
	// The store's disk has space for the data, unlike a temporary directory in memory.
	for _, dir := range []string{store, filepath.Dir(filepath.Clean(store)), os.TempDir()} {
		if file, err = os.CreateTemp(dir, ".restore-"); err == nil {
			err = os.Remove(file.Name()) // it has secrets, so it must not outlive the process
			break
		}
	}
	s := &spool{source: in, copy: file, err: err}
	if s.err == nil {
		opened, err = backup.Open(s)
	}
	if s.err != nil {
		err = fmt.Errorf("keep a temporary copy of the backup: %w", s.err)
	}
	return opened, file, err
}

// spool makes a pipe seekable once it has been read to its end, by copying it to a file. A restore
// reads a backup twice, because it checks all of it first.
type spool struct {
	source io.Reader // nil after Seek
	copy   *os.File
	err    error // from writing the copy
}

func (s *spool) Read(p []byte) (int, error) {
	if s.source == nil {
		return s.copy.Read(p)
	}
	n, err := s.source.Read(p)
	if _, writeErr := s.copy.Write(p[:n]); writeErr != nil {
		s.err = writeErr
		return 0, writeErr
	}
	return n, err
}

func (s *spool) Seek(offset int64, whence int) (int64, error) {
	s.source = nil
	return s.copy.Seek(offset, whence)
}
