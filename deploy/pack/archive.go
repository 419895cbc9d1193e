package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"maps"
	"slices"
	"strings"
)

// files are contents by their paths. That of a folder ends in a slash.
type files map[string][]byte

func (f files) names() []string { return slices.Sorted(maps.Keys(f)) }

func (f files) add(more files) { maps.Copy(f, more) }

func (f files) under(prefix string) files {
	moved := files{}
	for name, content := range f {
		moved[prefix+name] = content
	}
	return moved
}

// withFolders adds the folders that the files are in. A tar.gz has none, so that unpacking it leaves those of /usr/local as they are.
func (f files) withFolders() files {
	for _, name := range f.names() {
		for i, c := range name {
			if c == '/' {
				f[name[:i+1]] = nil
			}
		}
	}
	return f
}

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
		case strings.HasSuffix(name, "/"), strings.HasSuffix(name, program), bytes.HasPrefix(f[name], []byte("#!")):
			h.Mode = 0o755
		}
		sure(w.WriteHeader(h))
		_, err := w.Write(f[name])
		sure(err)
	}
	sure(w.Close())
	return b.Bytes()
}

func zipped(content []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, err := w.Write(content)
	sure(err)
	sure(w.Close())
	return b.Bytes()
}

// sure takes the error of encoding into memory, which only a mistake in this program can cause.
func sure(err error) {
	if err != nil {
		panic(err)
	}
}
