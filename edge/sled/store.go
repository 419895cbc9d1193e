package sled

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"muster/functions/join/quorum"
	"muster/runtime/disk"
	"muster/wire"
)

// Names of the files in the state directory.
const (
	stateFile  = "sled.json"
	tempSuffix = disk.Unfinished // marks the temporary file of a write in progress
)

// store persists the state of a sled as a single file in a local directory. It holds an exclusive
// lock on the directory.
type store struct {
	dir  string
	lock io.Closer
}

// openStore locks dir, creating it if necessary, and returns the state of the sled identified by
// board. An unreadable state file is an error and is never replaced with empty state: the file
// holds the sled's share of the rack's secret, and without that share the rack may have too few to
// reconstruct the secret.
func openStore(dir string, board wire.Baseboard, random io.Reader) (*store, *state, error) {
	if err := makeDir(dir); err != nil {
		return nil, nil, fmt.Errorf("create store directory: %w", err)
	}
	lock, err := disk.Lock(dir)
	if err != nil {
		return nil, nil, fmt.Errorf("lock store %s: %w", dir, err)
	}
	st := &store{dir: dir, lock: lock}
	s, err := st.loadOrCreate(board, random)
	if err != nil {
		return nil, nil, errors.Join(err, st.close())
	}
	return st, s, nil
}

// loadOrCreate loads the state file. If there is none, it generates the key pair that encrypts
// shares in transit, and saves a new state.
func (st *store) loadOrCreate(board wire.Baseboard, random io.Reader) (*state, error) {
	if err := os.Remove(filepath.Join(st.dir, stateFile+tempSuffix)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("remove leftover temporary state file: %w", err)
	}
	if s, err := loadState(st.dir, board); !errors.Is(err, fs.ErrNotExist) {
		return s, err
	}
	key, err := quorum.NewExchangeKey(random)
	if err != nil {
		return nil, err
	}
	s := newState(board, key)
	return s, st.save(s)
}

// loadState reads the state file in dir, which must belong to the sled identified by board. It needs
// no lock and is safe while the sled is running, because the file is replaced atomically.
func loadState(dir string, board wire.Baseboard) (*state, error) {
	path := filepath.Join(dir, stateFile)
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read sled state: %w", err)
	}
	s, err := decodeState(data)
	if err != nil {
		return nil, fmt.Errorf("read sled state %s: %w; the file was not modified: restore it from a backup, or reset the rack and delete the file", path, err)
	}
	if s.baseboard != board {
		return nil, fmt.Errorf("store %s belongs to sled %v, not %v", dir, s.baseboard, board)
	}
	return s, nil
}

// save atomically replaces the state file with s. On success, the write survives a power loss. On
// failure, the file holds either s or the previous state.
func (st *store) save(s *state) error {
	data, err := encodeState(s)
	if err != nil {
		return fmt.Errorf("encode sled state: %w", err)
	}
	if err := disk.Replace(filepath.Join(st.dir, stateFile), data); err != nil {
		return errSaveFailed(err)
	}
	return nil
}

// errSaveFailed wraps a write error for a request's reply. The message includes the errno text,
// such as "no space left on device", because the control plane shows it to the operators who can
// fix the problem.
func errSaveFailed(err error) error {
	reason := "see the sled's log for the cause"
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		reason = errno.Error()
	}
	return wire.Errorf(wire.Internal, "this sled cannot write its store: %s", reason).Because(err)
}

// makeDir creates dir if it is missing, syncs the parent so that the new entry survives a power
// loss, and restricts dir to its owner.
func makeDir(dir string) error {
	_, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		if err = os.MkdirAll(dir, 0o700); err == nil {
			err = disk.Sync(filepath.Dir(filepath.Clean(dir)))
		}
	}
	if err != nil {
		return err
	}
	return os.Chmod(dir, 0o700)
}

// close releases the lock on the directory.
func (st *store) close() error { return st.lock.Close() }
