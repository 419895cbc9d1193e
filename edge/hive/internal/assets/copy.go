package assets

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"muster/internal/agentconfig"
	"muster/wire"
)

// This file makes the copies of a cache's entries that an agent gets.

var errDamaged = errors.New("the hive's copy is missing or was changed, and it could not be fetched again")

// prepareCopies copies each file of spec that is not installed already, so that the agent need not be
// down for that. On a full disk, Install can use the entry itself instead of a copy. That separates the
// files only if no two need the same entry, so prepareCopies fails otherwise.
func (c Cache) prepareCopies(spec agentconfig.Spec) error {
	needsEntry := map[string]bool{}
	for _, f := range spec.Files {
		a := asset{File: f}
		if a.Directory || a.Template != nil || c.isCopy(filepath.Join(c.workDir, a.Path), a) || c.isCopy(c.path(a.copyName()), a) {
			continue
		}
		if err := c.writeCopy(c.path(a.copyName()), a, 0); isFull(err) && !needsEntry[a.key()] {
			needsEntry[a.key()] = true
		} else if err != nil {
			return fmt.Errorf("cannot copy file %s: %w", a.Path, withoutPath(err))
		}
	}
	return nil
}

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// isCopy reports whether a file has the asset's contents and mode, and shares them with no other file.
func (c Cache) isCopy(name string, a asset) bool {
	info, err := os.Lstat(name)
	return err == nil && info.Mode() == a.mode() && !isShared(info) && c.holds(name, a.key())
}

// holds reports whether a file has the contents of the entry with this key.
func (c Cache) holds(name, key string) bool {
	want := c.expected(key)
	return want != "" && c.digests.ofPath(name) == want
}

func isShared(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink > 1
}

// writeCopy writes the asset to a new file. freed is the size of the file that it replaces. A copy that
// needs little more than that may use the disk's reserve.
func (c Cache) writeCopy(name string, a asset, freed int64) error {
	var contents io.Reader
	if a.Text != nil {
		contents = strings.NewReader(*a.Text)
	} else {
		if !c.isIntact(a) {
			return errDamaged
		}
		entry, err := os.Open(c.path(a.key()))
		if err != nil {
			return err
		}
		defer entry.Close() //nolint:errcheck // read-only file
		contents = entry
	}
	if a.Size-freed > wire.SecretMax {
		if err := c.checkSpace(a.Size); err != nil {
			return err
		}
	}
	_ = os.Remove(name) // left by a crash
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, contents) // uses copy_file_range, which shares the blocks on Btrfs and XFS
	if err = cmp.Or(err, f.Chmod(a.mode()), f.Close(), backdate(name)); err != nil {
		_ = os.Remove(name) // frees the space on a full disk
		return err
	}
	c.digests.remember(name, c.expected(a.key()))
	return nil
}

// linkEntry makes name a hard link to the asset's entry, which needs no space.
func (c Cache) linkEntry(name string, a asset) error {
	if !c.isIntact(a) {
		return errDamaged
	}
	return cmp.Or(os.Chmod(c.path(a.key()), a.mode()), os.Link(c.path(a.key()), name))
}
