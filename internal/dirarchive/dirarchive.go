// Package dirarchive converts a directory to the tar archive in which it is shipped, and lists such an
// archive. [Write] and [List] apply the same rules, so a hive accepts what `muster apply` has accepted,
// and does not have to trust it.
//
// An archive holds only directories, regular files and symbolic links. No entry leaves the directory:
// each parent of an entry is a directory, and each link leads to a path inside.
package dirarchive

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"muster/internal/agentconfig"
)

const (
	// MaxEntries is the most files, directories and links in one archive.
	MaxEntries = 200_000
	// maxPathLen bounds the memory of a list, together with MaxEntries.
	maxPathLen = 1024
)

// Entry is a file, directory or symbolic link in an archive.
type Entry struct {
	Path       string
	IsDir      bool
	Link       string // the target of a symbolic link
	Executable bool

	Checksum     uint32 // the CRC-32 of a regular file. It is a hint: only the archive has a digest
	Offset, Size int64  // of its contents in the archive
}

// check applies the rules for the nth entry of an archive.
func (e Entry) check(n int) error {
	switch {
	case n > MaxEntries:
		return fmt.Errorf("it has more than %d files, directories and links", MaxEntries)
	case len(e.Path) > maxPathLen || len(e.Link) > maxPathLen:
		return fmt.Errorf("%.60q has a path of more than %d bytes", e.Path, maxPathLen)
	case !fs.ValidPath(e.Path) || e.Path == "." || strings.Contains(e.Path, "\x00"):
		return fmt.Errorf("%q is not a path inside the directory, in UTF-8", e.Path)
	case strings.HasPrefix(e.Path, agentconfig.ReservedPrefix):
		return fmt.Errorf("%q must not begin with %s", e.Path, agentconfig.ReservedPrefix)
	case e.Link != "" && !staysInside(e.Path, e.Link):
		return fmt.Errorf("the link %q leads to %q; make it a relative link within the directory, or replace it by a copy", e.Path, e.Link)
	}
	return nil
}

// staysInside reports whether a link's target is inside the archive. It allows ".." only at the start of
// the target, because elsewhere it could follow another link.
func staysInside(link, target string) bool {
	depth, descended := strings.Count(link, "/"), false
	for element := range strings.SplitSeq(target, "/") {
		switch element {
		case "", ".":
		case "..":
			if depth--; depth < 0 || descended {
				return false
			}
		default:
			descended = true
		}
	}
	return !path.IsAbs(target) && strings.ToValidUTF8(target, "") == target
}

// Write writes the archive of a directory. Its bytes depend only on the names, the contents, the owner's
// executable bits and the links' targets. It leaves out whatever is named .git.
func Write(ctx context.Context, w io.Writer, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a directory
	buffered := bufio.NewWriterSize(w, 64<<10)
	archive, buffer, count := tar.NewWriter(buffered), make([]byte, 64<<10), 0
	var add func(dir *os.Root, prefix string) error
	add = func(dir *os.Root, prefix string) error {
		entries, err := fs.ReadDir(dir.FS(), ".")
		for _, d := range entries {
			if d.Name() == ".git" {
				continue
			} else if err = errors.Join(err, ctx.Err()); err != nil {
				break
			}
			count++
			if err = writeEntry(archive, dir, prefix, d, count, buffer); err == nil && d.IsDir() {
				var below *os.Root
				if below, err = dir.OpenRoot(d.Name()); err == nil {
					err = errors.Join(add(below, prefix+d.Name()+"/"), below.Close())
				} else {
					err = fmt.Errorf("cannot read %q: %w", prefix+d.Name(), errors.Unwrap(err))
				}
			}
		}
		return err
	}
	if err := add(root, ""); err != nil {
		return err
	}
	return errors.Join(archive.Close(), buffered.Flush())
}

func writeEntry(archive *tar.Writer, dir *os.Root, prefix string, d fs.DirEntry, n int, buffer []byte) (err error) {
	h := &tar.Header{Name: prefix + d.Name(), Mode: 0o755}
	var contents *os.File
	switch d.Type() {
	case fs.ModeDir:
		h.Typeflag = tar.TypeDir
	case fs.ModeSymlink:
		h.Typeflag = tar.TypeSymlink
		h.Linkname, err = dir.Readlink(d.Name())
	case 0:
		if contents, err = dir.Open(d.Name()); err != nil {
			break
		}
		defer contents.Close() //nolint:errcheck // read-only file
		var info fs.FileInfo
		if info, err = contents.Stat(); err == nil {
			if h.Typeflag, h.Size = tar.TypeReg, info.Size(); info.Mode()&0o100 == 0 {
				h.Mode = 0o644
			}
		}
	default:
		return fmt.Errorf("%q is not a regular file, a directory or a symbolic link; remove it", h.Name)
	}
	if err != nil {
		return fmt.Errorf("cannot read %q: %w", h.Name, errors.Unwrap(err))
	}
	if err := (Entry{Path: h.Name, Link: h.Linkname}).check(n); err != nil {
		return err
	}
	if err := archive.WriteHeader(h); err != nil || contents == nil {
		return err
	}
	copied, err := io.CopyBuffer(archive, io.LimitReader(contents, h.Size), buffer)
	if err == nil && copied < h.Size {
		return fmt.Errorf("%q changed while it was read", h.Name)
	}
	return err
}

// List returns the entries of an archive, each after its parent. It adds the parents that the archive omits.
func List(r io.Reader) (entries []Entry, _ error) {
	counted := &counter{Reader: bufio.NewReaderSize(r, 256<<10)}
	archive, sum, buffer := tar.NewReader(counted), crc32.NewIEEE(), make([]byte, 64<<10)
	isDir := map[string]bool{".": true} // has an entry for each path so far
	var add func(e Entry) error
	add = func(e Entry) error {
		if err := e.check(len(entries) + 1); err != nil {
			return err
		}
		if parent := path.Dir(e.Path); !isDir[parent] {
			if err := add(Entry{Path: parent, IsDir: true}); err != nil {
				return err
			}
		}
		if _, exists := isDir[e.Path]; exists {
			return fmt.Errorf("%q occurs twice, or is both a file and a directory", e.Path)
		}
		entries, isDir[e.Path] = append(entries, e), e.IsDir
		return e.check(len(entries))
	}
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return entries, nil
		} else if err != nil {
			return nil, fmt.Errorf("it is not an uncompressed tar archive: %w", err)
		}
		e := Entry{Path: strings.TrimSuffix(strings.TrimPrefix(h.Name, "./"), "/"), Offset: counted.n}
		switch {
		case h.Typeflag == tar.TypeDir && (e.Path == "" || isDir[e.Path]):
			continue
		case h.Typeflag == tar.TypeDir:
			e.IsDir = true
		case h.Typeflag == tar.TypeSymlink && h.Linkname != "":
			e.Link = h.Linkname
		case h.Typeflag == tar.TypeReg && !isSparse(h):
			sum.Reset()
			if e.Size, err = io.CopyBuffer(sum, archive, buffer); err != nil {
				return nil, fmt.Errorf("read %q: %w", e.Path, err)
			}
			e.Checksum, e.Executable = sum.Sum32(), h.Mode&0o100 != 0
		default:
			return nil, fmt.Errorf("%.200q is not a regular file, a directory or a symbolic link", e.Path)
		}
		if err := add(e); err != nil {
			return nil, err
		}
	}
}

// isSparse reports whether a file's contents are not stored as one range of the archive.
func isSparse(h *tar.Header) bool {
	for key := range h.PAXRecords {
		if strings.HasPrefix(key, "GNU.sparse.") {
			return true
		}
	}
	return false
}

// counter counts the bytes that are read.
type counter struct {
	io.Reader
	n int64
}

func (c *counter) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.n += int64(n)
	return n, err
}
