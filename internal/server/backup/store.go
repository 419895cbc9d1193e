package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"muster/internal/ctxtime"
	"muster/runtime/disk"
)

// Store locates the files of one account's streams.
type Store struct {
	Dir     string // the server's store directory
	Account string
}

func (s Store) streamsDir() string {
	return filepath.Join(s.Dir, server.JetStreamStoreDir, s.Account, "streams")
}

// staging returns the directory that [File.stage] writes. It is inside s, so that moving a stream copies nothing.
func (s Store) staging() string { return filepath.Join(s.Dir, "restore") }

func (s Store) removeStaging() error { return os.RemoveAll(s.staging()) }

// moveStaged moves the messages of a staged stream into s, and syncs them. The server learns of them
// only afterwards, so a power cut cannot damage a stream that it knows.
func (s Store) moveStaged(ctx context.Context, stream string) error {
	dir := filepath.Join(s.streamsDir(), stream)
	for _, err := os.Stat(dir); err == nil; _, err = os.Stat(dir) {
		if !ctxtime.Sleep(ctx, 100*time.Millisecond) {
			return fmt.Errorf("wait for the server to delete %s: %w", dir, ctx.Err())
		}
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(s.staging(), stream), filepath.Join(dir, "msgs")); err != nil {
		return err
	}
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return disk.Sync(path)
	})
	for err == nil && dir != filepath.Clean(s.Dir) {
		dir = filepath.Dir(dir)
		err = disk.Sync(dir)
	}
	return err
}

// RemoveUnfinished removes what an interrupted restore has left outside the server's streams: the staged
// files, and those that it had moved for a stream that it did not create. A later stream of that name
// would begin with them. Call it before the server starts.
func (s Store) RemoveUnfinished() error {
	streams, err := os.ReadDir(s.streamsDir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, stream := range streams {
		dir := filepath.Join(s.streamsDir(), stream.Name())
		// The server writes the checksum last when it creates a stream, and removes the other file first.
		_, metaErr := os.Stat(filepath.Join(dir, server.JetStreamMetaFile))
		_, sumErr := os.Stat(filepath.Join(dir, server.JetStreamMetaFileSum))
		if errors.Is(errors.Join(metaErr, sumErr), fs.ErrNotExist) {
			if err := errors.Join(os.RemoveAll(dir), disk.Sync(s.streamsDir())); err != nil {
				return err
			}
		}
	}
	return s.removeStaging()
}
