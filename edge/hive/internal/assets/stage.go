package assets

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"math"
	"os"
	"syscall"

	"golang.org/x/sync/errgroup"

	"muster/internal/agentconfig"
	"muster/wire"
)

const (
	partialSuffix = ".part" // of an entry that is being written

	// maxAhead is the most chunks that a download requests ahead. With maxDownloads, it limits
	// the hive's buffers to 16 MiB.
	maxAhead     = 8
	maxDownloads = 4

	// A download syncs in the background after this many bytes, so that little is left for the end.
	syncEvery = 16 * wire.FileChunk

	// diskReserve is the space that a download or a large copy leaves free for the agents that are running.
	diskReserve = 16 << 20
)

// Stage makes the cache hold the verified files and secrets of spec, its addresses, and the copies that installing it
// needs. It first deletes the files that neither spec, nor running, nor the installed version needs.
// After a failure, the next call resumes an interrupted download. Calls for one agent must not overlap.
// Stage does not create the agent's directory, whose absence tells the runner that its data is lost.
func (c Cache) Stage(ctx context.Context, spec, running agentconfig.Spec, source *Source) error {
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	if err := c.prune(spec, running); err != nil {
		return err
	}
	c.VerifySecrets(ctx, spec, source)
	copyEarly := c.hasSpaceTwice(spec)
	for _, a := range assetsOf(spec) {
		if c.isIntact(a) {
			continue
		}
		if err := c.stage(ctx, a, source, copyEarly); err != nil {
			return fmt.Errorf("cannot fetch %s: %w", a, withoutPath(err))
		}
	}
	if _, err := c.Resolve(ctx, spec, source.Lookup); err != nil {
		return err
	}
	if _, err := c.Env(spec); err != nil {
		return err
	}
	if err := c.checkTrees(spec); err != nil {
		return err
	}
	return c.prepareCopies(spec)
}

// withoutPath removes the path from an error, which would crowd the cause out of the status.
func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return pathErr.Err
	}
	return err
}

// VerifySecrets fetches the cached secrets of spec again that have no recorded digest. If that fails,
// they stay usable, so that an agent can start without a network after an upgrade of its hive. Calls
// must not overlap each other or [Cache.Stage].
func (c Cache) VerifySecrets(ctx context.Context, spec agentconfig.Spec, source *Source) {
	for _, a := range assetsOf(spec) {
		if c.isUnverified(a) && c.stage(ctx, a, source, false) != nil {
			return // the others would probably wait for the same timeout
		}
	}
}

func (c Cache) isUnverified(a asset) bool {
	return a.isSecret() && c.recorded(a.key()) == "" && c.isIntact(a)
}

// stage writes the asset's entry, and with copyEarly also the agent's copy of a large file.
func (c Cache) stage(ctx context.Context, a asset, source *Source, copyEarly bool) error {
	if a.isSecret() && a.Secret.Version == "" {
		return errors.New("it did not exist when the agent was declared; set it, and run muster declare restart")
	}
	partial := c.path(a.key() + partialSuffix)
	f, err := os.OpenFile(partial, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	resumable := false
	if a.SHA256 != "" {
		var early *earlyCopy
		if copyEarly {
			early = c.startEarlyCopy(a, partial)
		}
		resumable, err = c.download(ctx, source, f, a.SHA256, a.Size, early.advance)
		c.finishEarlyCopy(early, a, err)
	} else {
		err = c.writeSmall(ctx, source, f, a)
	}
	if err == nil {
		err = errors.Join(f.Chmod(a.mode()), f.Sync(), backdate(partial))
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = os.Rename(partial, c.path(a.key()))
	}
	if err == nil {
		c.digests.remember(c.path(a.key()), c.expected(a.key()))
	} else if !resumable {
		_ = os.Remove(partial) // frees the space on a full disk
	}
	return err
}

// writeSmall writes a secret, or text from the config, to f.
func (c Cache) writeSmall(ctx context.Context, s *Source, f *os.File, a asset) (err error) {
	var data []byte
	if !a.isSecret() {
		data = []byte(*a.Text)
	} else if data, err = s.secret(ctx, a.Secret.Name, a.Secret.Version); err != nil {
		return err
	}
	if _, err := f.Write(data); err != nil {
		return err
	}
	if err := f.Truncate(int64(len(data))); err != nil || !a.isSecret() {
		return err
	}
	return os.WriteFile(c.path(sumPrefix+a.key()), []byte(digestOf(data)), 0o600)
}

// download completes f, which may hold the beginning of the file, and verifies it. resumable is
// true if it failed because of the transfer, so that what f holds is worth keeping. wrote is called
// with the size of f after each chunk.
func (c Cache) download(ctx context.Context, s *Source, f *os.File, digest string, size int64, wrote func(size int64)) (resumable bool, err error) {
	if size > wire.FileChunk { // small files do not wait for large ones
		if err := s.downloads.Acquire(ctx, 1); err != nil {
			return true, err
		}
		defer s.downloads.Release(1)
	}
	sum := sha256.New()
	offset, err := resume(f, sum, size)
	if err != nil {
		return false, err
	}
	if err := c.checkSpace(size - offset); err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var syncs errgroup.Group
	syncs.SetLimit(1)
	defer func() {
		if syncErr := syncs.Wait(); syncErr != nil { // the final sync would not report it again
			resumable, err = false, syncErr
		}
	}()
	type chunk struct {
		data []byte
		err  error
	}
	var inFlight []chan chunk
	for requested := offset; offset < size; inFlight = inFlight[1:] {
		for ; len(inFlight) < s.chunks.Ahead() && requested < size; requested += wire.FileChunk {
			result, at := make(chan chunk, 1), requested
			inFlight = append(inFlight, result)
			go func() {
				data, err := s.chunk(ctx, digest, at, size)
				result <- chunk{data, err}
			}()
		}
		next := <-inFlight[0]
		if next.err != nil {
			return true, next.err
		}
		if int64(len(next.data)) != min(size-offset, wire.FileChunk) {
			return false, fmt.Errorf("the stored file does not have the declared size of %d bytes", size)
		}
		if _, err := io.MultiWriter(f, sum).Write(next.data); err != nil {
			return false, err
		}
		if offset += int64(len(next.data)); offset%syncEvery == 0 {
			syncs.TryGo(f.Sync)
		}
		wrote(offset)
	}
	if hex.EncodeToString(sum.Sum(nil)) != digest {
		return false, errors.New("its SHA-256 is not the declared one; if this persists, remove the stored file with muster file remove --force, and apply again")
	}
	return false, nil
}

// resume adds the whole chunks that f holds to sum, and truncates f after them. It returns their size.
func resume(f *os.File, sum hash.Hash, size int64) (offset int64, err error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	offset = min(info.Size(), size) / wire.FileChunk * wire.FileChunk
	if _, err := io.CopyN(sum, f, offset); err != nil || info.Size() == offset {
		return offset, err
	}
	return offset, f.Truncate(offset)
}

// checkSpace fails if writing size bytes would fill the disk.
func (c Cache) checkSpace(size int64) error {
	if free := c.freeSpace(c.dir); free < size+diskReserve {
		return fmt.Errorf("%w: it needs %d MiB, and %d MiB are free", syscall.ENOSPC, (size+diskReserve)>>20, free>>20)
	}
	return nil
}

func freeSpace(dir string) int64 {
	var disk syscall.Statfs_t
	if syscall.Statfs(dir, &disk) != nil || disk.Blocks == 0 {
		return math.MaxInt64 // the writes will show it
	}
	return int64(disk.Bavail) * int64(disk.Bsize) //nolint:unconvert // the types differ between systems
}
