package hosting

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"muster/internal/fn/sandbox"
	"muster/wire"
)

// This file keeps the node's copies of modules. Each is named by its digest.

const (
	compiledSuffix  = ".compiled" // the directory with a module's machine code
	downloadTimeout = time.Minute
)

// fetchModule returns the path of a module, which it downloads if it is missing. With verify, it also
// replaces a damaged copy. The error is a [*wire.Error].
func (h *Host) fetchModule(ctx context.Context, digest string, verify bool) (path string, err error) {
	path = filepath.Join(h.Dir, digest)
	if _, err := os.Stat(path); err == nil && (!verify || digestOf(path) == digest) {
		return path, nil
	}
	ctx, cancel := context.WithTimeout(ctx, downloadTimeout)
	defer cancel()
	err = h.download(ctx, digest, path)
	switch e, isWire := errors.AsType[*wire.Error](err); {
	case err == nil:
		return path, nil
	case isWire && e.Code == wire.FileNotFound:
		return "", wire.Errorf(e.Code, "its module is not stored any more; deploy the function again")
	case isWire:
		return "", e
	}
	return "", wire.Errorf(wire.Unavailable, "node %s cannot copy the module: %v", h.Name(), err)
}

// checkModule returns a problem if the node has lost its copy of the module, and then starts to replace it.
// An idle instance starts no process, so it would otherwise look healthy until its next request.
func (i *instance) checkModule() (problem string) {
	if _, err := os.Stat(filepath.Join(i.host.Dir, i.version.SHA256)); err == nil {
		i.fetchFailure.Store(nil)
		return ""
	}
	if i.isFetching.CompareAndSwap(false, true) {
		go func() {
			defer i.isFetching.Store(false)
			var failure *string
			if _, err := i.host.fetchModule(context.Background(), i.version.SHA256, false); err != nil {
				failure = new(messageOf(err))
			}
			i.fetchFailure.Store(failure)
		}()
	}
	if failure := i.fetchFailure.Load(); failure != nil {
		return *failure
	}
	return "the node has lost its copy of the module, and is fetching it again"
}

func (h *Host) download(ctx context.Context, digest, path string) error {
	if err := os.MkdirAll(h.Dir, 0o700); err != nil {
		return err
	}
	partial, err := os.CreateTemp(h.Dir, digest+".*")
	if err != nil {
		return err
	}
	defer os.Remove(partial.Name()) //nolint:errcheck // it has usually been renamed
	if err := cmp.Or(h.readFile(ctx, digest, sandbox.MaxModule, partial), partial.Close()); err != nil {
		return err
	} else if digestOf(partial.Name()) != digest {
		return wire.Errorf(wire.DigestMismatch, "its stored module is damaged; run muster file remove --force %s, and deploy the function again", digest)
	}
	return os.Rename(partial.Name(), path)
}

// digestOf returns "" for a file that cannot be read.
func digestOf(path string) string {
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer file.Close() //nolint:errcheck // it was only read
	sum := sha256.New()
	if _, err := io.Copy(sum, file); err != nil {
		return ""
	}
	return hex.EncodeToString(sum.Sum(nil))
}

// pruneModules deletes the copies that neither an instance nor the next rollback needs.
func (h *Host) pruneModules() {
	entries, _ := os.ReadDir(h.Dir) // before the instances, so that a new one's files are not among them
	needed := map[string]bool{}
	for _, f := range h.all() {
		r := f.current().record
		needed[r.Version(r.Live).SHA256], needed[r.Previous().SHA256] = true, true
		for _, i := range f.snapshot() {
			needed[i.version.SHA256] = true
		}
	}
	for _, entry := range entries {
		if digest, _, _ := strings.Cut(entry.Name(), "."); !needed[digest] {
			_ = os.RemoveAll(filepath.Join(h.Dir, entry.Name())) // the next call tries again
		}
	}
}
