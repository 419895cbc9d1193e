package assets

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"muster/internal/agentconfig"
	"muster/internal/dirarchive"
)

// This file installs shipped directories. The cache holds each as an archive, and its files are
// installed one by one, under the same rules as other files. What the agent keeps between them stays.

// Keys in a manifest that name no entry of the cache.
const (
	directoryKey = "directory"
	linkPrefix   = "link:" // followed by the link's target
	crcPrefix    = "crc:"  // followed by a file's CRC-32, which shows whether the agent has changed it
)

func keyOf(e dirarchive.Entry) string {
	switch {
	case e.IsDir:
		return directoryKey
	case e.Link != "":
		return linkPrefix + e.Link
	}
	return fmt.Sprintf("%s%08x", crcPrefix, e.Checksum)
}

// tree is the open archive of one shipped directory.
type tree struct {
	archive *os.File
	entries []dirarchive.Entry // each after its parent, with paths from the agent's directory
}

// withTrees passes the directories of spec to use, outermost first.
func (c Cache) withTrees(spec agentconfig.Spec, use func([]tree) error) error {
	var trees []tree
	for _, f := range spec.Files {
		if !f.Directory {
			continue
		}
		a := asset{File: f}
		archive, err := os.Open(c.path(a.key()))
		if err == nil {
			defer archive.Close() //nolint:errcheck // read-only file
		}
		if err != nil || !c.isIntact(a) {
			return fmt.Errorf("%s: %w", a, errDamaged)
		}
		entries, err := dirarchive.List(archive)
		if err != nil {
			return fmt.Errorf("%s: %w", a, err)
		}
		trees = append(trees, tree{archive, placeBelow(f.Path, entries, spec.Files)})
	}
	return use(trees)
}

// placeBelow moves entries to the path dir. It drops those that another of files replaces.
func placeBelow(dir string, entries []dirarchive.Entry, files []agentconfig.File) []dirarchive.Entry {
	for i := range entries {
		entries[i].Path = path.Join(dir, entries[i].Path)
	}
	inner := slices.DeleteFunc(slices.Clone(files), func(f agentconfig.File) bool { return f.Path == dir || dir != "." && !isBelow(f.Path, dir) })
	entries = slices.DeleteFunc(entries, func(e dirarchive.Entry) bool {
		return slices.ContainsFunc(inner, func(f agentconfig.File) bool {
			return e.Path == f.Path || isBelow(e.Path, f.Path) || !e.IsDir && isBelow(f.Path, e.Path)
		})
	})
	for ; dir != "."; dir = path.Dir(dir) {
		entries = slices.Insert(entries, 0, dirarchive.Entry{Path: dir, IsDir: true})
	}
	return entries
}

// checkTrees fails if the directories of spec are invalid, or if the disk lacks the space for their new files.
func (c Cache) checkTrees(spec agentconfig.Spec) error {
	const block = 4096
	return c.withTrees(spec, func(trees []tree) error {
		if trees == nil {
			return nil
		}
		var size int64
		installed := c.readManifest().Paths
		for _, t := range trees {
			for _, e := range t.entries {
				if installed[e.Path] != keyOf(e) {
					size += (max(e.Size, 1) + block - 1) / block * block
				}
			}
		}
		if size > 0 {
			if err := c.checkSpace(size); err != nil {
				return fmt.Errorf("cannot unpack the directories: %w", err)
			}
		}
		return nil
	})
}

// unpack installs one directory. Each parent is a real directory by the time that its entries are
// placed, so nothing is written through a link.
func (in *installation) unpack(t tree) error {
	buffer := make([]byte, 128<<10)
	for _, e := range t.entries {
		var err error
		switch {
		case e.IsDir:
			err = in.placeDirectory(e.Path)
		case e.Link != "":
			err = in.placeLink(e.Path, e.Link)
		default:
			err = in.placeFile(t, e, buffer)
		}
		if err != nil {
			return fmt.Errorf("install file %s: %w", e.Path, withoutPath(err))
		}
		in.Paths[e.Path] = keyOf(e)
	}
	return nil
}

// placeFile compares the bytes, which is several times faster than hashing them.
func (in *installation) placeFile(t tree, e dirarchive.Entry, buffer []byte) error {
	mode := asset{File: agentconfig.File{Executable: e.Executable}}.mode()
	info, err := os.Lstat(in.abs(e.Path))
	isEqual := err == nil && info.Mode().IsRegular() && info.Size() == e.Size && hasContents(in.abs(e.Path), io.NewSectionReader(t.archive, e.Offset, e.Size), buffer)
	switch {
	case isEqual && info.Mode() == mode && !isShared(info):
		return nil
	case isEqual: // it holds nothing of the agent's
		err = in.root.Remove(e.Path)
	case err == nil:
		_, err = in.vacate(e.Path, directoryKey)
	case errors.Is(err, fs.ErrNotExist):
		err = nil
	}
	if err != nil {
		return err
	}
	f, err := in.root.OpenFile(e.Path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	in.Paths[e.Path] = keyOf(e) // so that the next attempt replaces a partial file
	_, err = io.CopyBuffer(struct{ io.Writer }{f}, io.NewSectionReader(t.archive, e.Offset, e.Size), buffer)
	return cmp.Or(err, f.Close())
}

// hasContents reports whether a file begins with want.
func hasContents(name string, want io.Reader, buffer []byte) bool {
	f, err := os.Open(name)
	if err != nil {
		return false
	}
	defer f.Close() //nolint:errcheck // read-only file
	for a, b := buffer[:len(buffer)/2], buffer[len(buffer)/2:]; ; {
		n, err := want.Read(a)
		if _, readErr := io.ReadFull(f, b[:n]); readErr != nil || !bytes.Equal(a[:n], b[:n]) || err != nil && !errors.Is(err, io.EOF) {
			return false
		} else if err != nil {
			return true
		}
	}
}

func (in *installation) placeDirectory(name string) error {
	switch info, err := os.Lstat(in.abs(name)); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case info.IsDir():
		in.unlock(name, info)
		return nil
	default:
		if err := in.moveAside(name, name); err != nil {
			return err
		}
	}
	return in.root.Mkdir(name, 0o700)
}

func (in *installation) placeLink(name, target string) error {
	if in.isInstalled(name, linkPrefix+target) {
		return nil
	}
	_, err := in.vacate(name, linkPrefix+target)
	return cmp.Or(err, in.root.Symlink(target, name))
}

// isInstalled reports whether a path in the agent's directory holds what a key of the manifest describes.
func (in *installation) isInstalled(name, key string) bool {
	if target, isLink := strings.CutPrefix(key, linkPrefix); isLink {
		actual, _ := os.Readlink(in.abs(name)) // "" for anything else
		return actual == target
	} else if key == directoryKey {
		info, err := os.Lstat(in.abs(name))
		return err == nil && info.IsDir()
	} else if strings.HasPrefix(key, crcPrefix) {
		f, err := os.OpenFile(in.abs(name), os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
		if err != nil {
			return false
		}
		defer f.Close() //nolint:errcheck // read-only file
		sum := crc32.NewIEEE()
		_, err = io.Copy(sum, f)
		return err == nil && key == keyOf(dirarchive.Entry{Checksum: sum.Sum32()})
	}
	return in.holds(in.abs(name), key)
}
