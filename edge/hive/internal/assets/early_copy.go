package assets

import (
	"cmp"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"muster/internal/agentconfig"
	"muster/wire"
)

// earlyCopy makes the agent's copy of a file while the file is being downloaded. If it fails,
// [Cache.prepareCopies] makes the copy afterwards. A nil earlyCopy does nothing.
type earlyCopy struct {
	from, to *os.File
	copied   int64
	running  errgroup.Group
}

// hasSpaceTwice reports whether early copies cannot take the space that a download for spec needs.
func (c Cache) hasSpaceTwice(spec agentconfig.Spec) bool {
	var total int64
	for _, f := range spec.Files {
		total += f.Size
	}
	return c.checkSpace(2*total) == nil
}

// startEarlyCopy follows the asset's partial entry. It returns nil if a copy is quick or is not needed.
func (c Cache) startEarlyCopy(a asset, partial string) *earlyCopy {
	if a.Size <= wire.FileChunk || a.Directory || c.isCopy(filepath.Join(c.workDir, a.Path), a) {
		return nil
	}
	from, err := os.Open(partial)
	if err != nil {
		return nil
	}
	to, err := os.OpenFile(c.path(a.copyName()), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		_ = from.Close() // read-only file
		return nil
	}
	e := &earlyCopy{from: from, to: to}
	e.running.SetLimit(1)
	return e
}

// advance copies the first size bytes in the background, unless it is still busy.
func (e *earlyCopy) advance(size int64) {
	if e != nil {
		e.running.TryGo(func() error { return e.copyTo(size) })
	}
}

func (e *earlyCopy) copyTo(size int64) error {
	n, err := io.CopyN(e.to, e.from, size-e.copied) // uses copy_file_range, as writeCopy does
	e.copied += n
	return err
}

// finishEarlyCopy completes the copy of a verified download, and deletes any other.
func (c Cache) finishEarlyCopy(e *earlyCopy, a asset, downloadErr error) {
	if e == nil {
		return
	}
	name, err := e.to.Name(), cmp.Or(e.running.Wait(), downloadErr)
	if err == nil {
		err = e.copyTo(a.Size)
	}
	if cmp.Or(err, e.from.Close(), e.to.Chmod(a.mode()), e.to.Close(), backdate(name)) != nil {
		_ = os.Remove(name) // or else the next use verifies it
		return
	}
	c.digests.remember(name, a.SHA256)
}
