package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"maps"
	"slices"
	"strings"
)

// files maps slash-separated paths to file contents, for building archives in memory. A directory's
// path ends in a slash.
type files map[string][]byte

func (f files) names() []string { return slices.Sorted(maps.Keys(f)) }

func (f files) add(more files) { maps.Copy(f, more) }

// withPrefix returns a copy of f with prefix added to every path.
func (f files) withPrefix(prefix string) files {
	moved := files{}
	for name, content := range f {
		moved[prefix+name] = content
	}
	return moved
}

// withDirs adds an entry for every parent directory to f, and returns f. Do not use it for the
// release's .tar.gz archive: unpacking such entries would change the modes of existing directories
// in /usr/local.
func (f files) withDirs() files {
	for _, name := range f.names() {
		for i, c := range name {
			if c == '/' {
				f[name[:i+1]] = nil
			}
		}
	}
	return f
}

// tar returns a reproducible tar archive of f: entries are sorted and carry the release's commit
// time. Directories, the muster binary and scripts are executable. The container image's temporary
// and home directories get their own mode and owner.
func (r release) tar(f files) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range f.names() {
		h := &tar.Header{Name: name, Size: int64(len(f[name])), Mode: 0o644, ModTime: r.time, Format: tar.FormatGNU}
		switch {
		case name == imageTemp:
			h.Mode = 0o1777
		case name == imageHome:
			h.Mode, h.Uid, h.Gid = 0o755, imageUser, imageUser
		case strings.HasSuffix(name, "/"), strings.HasSuffix(name, binaryPath), bytes.HasPrefix(f[name], []byte("#!")):
			h.Mode = 0o755
		}
		must(w.WriteHeader(h))
		_, err := w.Write(f[name])
		must(err)
	}
	must(w.Close())
	return b.Bytes()
}

func gzipped(content []byte) []byte { return gzippedAt(gzip.DefaultCompression, content) }

// gzippedDoc compresses a man page or changelog as Debian's policy requires.
func gzippedDoc(content []byte) []byte { return gzippedAt(gzip.BestCompression, content) }

func gzippedAt(level int, content []byte) []byte {
	var b bytes.Buffer
	w, err := gzip.NewWriterLevel(&b, level)
	must(err)
	_, err = w.Write(content)
	must(err)
	must(w.Close())
	return b.Bytes()
}

// must panics on an error from encoding into memory, which only a bug in this program can cause.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
