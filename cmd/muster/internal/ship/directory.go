package ship

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"

	"muster/internal/dirarchive"
	"muster/wire"
)

// This file ships a directory. Its archive is never stored locally: it is generated once for the digest,
// and again for an upload.

func describeDirectory(ctx context.Context, path string) (File, error) {
	sum := sha256.New()
	limited := &limitedWriter{Writer: sum}
	if err := dirarchive.Write(ctx, limited, path); err != nil {
		return File{}, fmt.Errorf("cannot ship the directory %s: %w", path, err)
	}
	return File{path, hex.EncodeToString(sum.Sum(nil)), limited.size, true}, nil
}

// limitedWriter fails once it has been given more than a stored file can hold.
type limitedWriter struct {
	io.Writer
	size int64
}

func (w *limitedWriter) Write(p []byte) (int, error) {
	if w.size += int64(len(p)); w.size > wire.FileMax {
		return 0, fmt.Errorf("it has more than %d bytes, counting about 1 KiB for each name", wire.FileMax)
	}
	return w.Writer.Write(p)
}

// archiveReader reads a directory's archive at mostly increasing offsets.
type archiveReader struct {
	generate func(io.Writer) error
	stream   *io.PipeReader
	offset   int64 // of stream
}

func openArchive(ctx context.Context, path string) *archiveReader {
	return &archiveReader{generate: func(w io.Writer) error { return dirarchive.Write(ctx, w, path) }}
}

// ReadAt generates the archive again if offset is behind the previous read.
func (r *archiveReader) ReadAt(p []byte, offset int64) (int, error) {
	if r.stream == nil || offset < r.offset {
		_ = r.Close() // it cannot fail
		stream, w := io.Pipe()
		r.stream, r.offset = stream, 0
		go func() { w.CloseWithError(r.generate(w)) }()
	}
	skipped, err := io.CopyN(io.Discard, r.stream, offset-r.offset)
	if r.offset += skipped; err != nil {
		return 0, err
	}
	n, err := io.ReadFull(r.stream, p)
	r.offset += int64(n)
	return n, err
}

func (r *archiveReader) Close() error {
	if r.stream == nil {
		return nil
	}
	return r.stream.Close()
}
