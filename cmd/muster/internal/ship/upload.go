// Package ship is the command line's side of shipping an app. [Upload] sends files to Muster, and a
// [Follower] shows an app's progress until it has settled.
package ship

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"muster/cmd/muster/cli"
	"muster/cmd/muster/internal/progress"
	"muster/cmd/muster/screen"
	"muster/internal/ctxtime"
	"muster/wire"
)

// Request sends a request and decodes the reply. Its error wraps the [*wire.Error] of an error reply.
type Request func(ctx context.Context, subject string, body, reply any) error

// Plain returns an error with only the message of an error reply, safe to print. It returns other
// errors as they are.
func Plain(err error) error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return errors.New(screen.Safe(e.Message))
	}
	return err
}

// isTransient reports whether a request that failed with err may succeed if it is sent again.
func isTransient(err error) bool {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return e.Code.Retryable()
	}
	e, ok := errors.AsType[*cli.Ended](err)
	return !ok || e.Code == cli.Unavailable
}

// File is a local file, or the archive of a local directory.
type File struct {
	Path, SHA256 string
	Size         int64
	Directory    bool
}

// Describe reads a file or directory to compute its digest.
func Describe(ctx context.Context, path string) (File, error) {
	info, err := os.Stat(path) // opening a named pipe would block
	switch {
	case err != nil:
		return File{}, fmt.Errorf("cannot read %s: %w", path, errors.Unwrap(err))
	case info.IsDir():
		return describeDirectory(ctx, path)
	case !info.Mode().IsRegular():
		return File{}, fmt.Errorf("%s is neither a regular file nor a directory", path)
	case info.Size() > wire.FileMax:
		return File{}, fmt.Errorf("%s has %d bytes, the limit is %d", path, info.Size(), wire.FileMax)
	}
	f, err := os.Open(path)
	if err != nil {
		return File{}, err
	}
	defer f.Close()                                          //nolint:errcheck // read-only file
	defer context.AfterFunc(ctx, func() { _ = f.Close() })() // ends the copy
	sum := sha256.New()
	size, err := io.Copy(sum, f)
	return File{path, hex.EncodeToString(sum.Sum(nil)), size, false}, err
}

const (
	// An upload gives up when it has made no progress for stallLimit.
	stallLimit = 30 * time.Second
	retryPause = 250 * time.Millisecond
	// slowChunk is the time for the parts of a chunk above which the next chunk is sent in parts too.
	slowChunk = 3 * time.Second
)

// Upload stores files, and resumes those that are partly stored. It holds one chunk in memory.
func Upload(ctx context.Context, request Request, files []File, display *progress.Painter) error {
	for _, file := range files {
		if err := upload(ctx, request, file, display); err != nil {
			if ctx.Err() != nil {
				return cli.Exit(cli.Interrupted, fmt.Errorf("upload %s: interrupted; run the command again to continue it", file.Path))
			}
			code := cli.Refused
			if e, ok := errors.AsType[*cli.Ended](err); ok {
				code = e.Code
			}
			return cli.Exit(code, fmt.Errorf("upload %s: %w", file.Path, Plain(err)))
		}
		display.Keep()
	}
	return nil
}

func upload(ctx context.Context, request Request, file File, display *progress.Painter) (err error) {
	var f interface {
		io.ReaderAt
		io.Closer
	} = openArchive(ctx, file.Path)
	if !file.Directory {
		if f, err = os.Open(file.Path); err != nil {
			return err
		}
	}
	defer f.Close() //nolint:errcheck // read-only file
	u := uploader{request: request, file: file, contents: f, buffer: make([]byte, wire.FileChunk), progressAt: time.Now()}
	for begun := false; !u.stored.Complete; {
		received := u.stored.Received
		if !begun { // after a failure too, because the chunk may have arrived
			err = u.begin(ctx)
		} else {
			err = u.sendChunk(ctx)
		}
		if u.stored.Received > received {
			u.progressAt = time.Now()
		}
		if begun && err == nil {
			display.Paint(uploadState(file, u.stored.Received, display.IsTerminal()))
		}
		if begun = err == nil; !begun && (!isTransient(err) || time.Since(u.progressAt) > stallLimit || !ctxtime.Sleep(ctx, retryPause)) {
			return err
		}
	}
	return nil
}

// uploader sends one file. After a chunk got no reply it sends chunks in parts, for as long as the link
// is slow: a server closes a connection on which a single message takes 6 s.
type uploader struct {
	request  Request
	file     File
	contents io.ReaderAt
	buffer   []byte
	buffered int64 // the offset at which the chunk in buffer ends

	stored       wire.FileStatus
	progressAt   time.Time
	inParts      bool
	partsRefused bool // by an older replica
}

// begin starts or resumes the upload. It leaves out the file's name if an older replica rejects that.
func (u *uploader) begin(ctx context.Context) error {
	subject, name := wire.Subject(wire.File, "begin", u.file.SHA256), strings.ToValidUTF8(filepath.Base(u.file.Path), "?")
	err := u.request(ctx, subject, wire.FileBegin{Size: u.file.Size, Name: name}, &u.stored)
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.InvalidRequest {
		return u.request(ctx, subject, wire.FileBegin{Size: u.file.Size}, &u.stored)
	}
	return err
}

// sendChunk sends the next chunk. It may also return nil after it has only changed the method.
func (u *uploader) sendChunk(ctx context.Context) error {
	offset := u.stored.Received
	chunk, index := u.buffer[:min(u.file.Size-offset, wire.FileChunk)], strconv.FormatInt(offset/wire.FileChunk, 10)
	if end := offset + int64(len(chunk)); end != u.buffered { // reading an archive again is slow
		if _, err := u.contents.ReadAt(chunk, offset); err != nil {
			return cli.Exit(cli.Refused, fmt.Errorf("the file cannot be read, or has changed: %w", err))
		}
		u.buffered = end
	}
	put := func(name string, data []byte) error {
		return u.request(ctx, wire.Subject(wire.File, "put", u.file.SHA256, name), wire.Raw(data), &u.stored)
	}
	if !u.inParts {
		err := put(index, chunk)
		if _, replied := errors.AsType[*wire.Error](err); err != nil && !replied && !u.partsRefused {
			u.inParts, u.progressAt = true, time.Now()
		}
		return err
	}
	began := time.Now()
	for part := 0; len(chunk) > 0 && u.stored.Received == offset; part++ {
		size := min(len(chunk), wire.FilePart)
		err := put(fmt.Sprint(index, "-", part), chunk[:size])
		if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.InvalidRequest {
			u.inParts, u.partsRefused = false, true
			return nil
		} else if err != nil {
			return err
		}
		chunk = chunk[size:]
	}
	u.inParts = time.Since(began) > slowChunk
	return nil
}

// uploadState counts in KiB, or in MiB for a large file. Without a terminal, it counts in quarters of
// the file, so that few lines are printed.
func uploadState(file File, sent int64, onTerminal bool) progress.State {
	name, unit := "KiB", int64(1<<10)
	if file.Size > 10<<20 {
		name, unit = "MiB", 1<<20
	}
	if !onTerminal {
		sent = sent * 4 / file.Size * file.Size / 4
	}
	inUnits := func(bytes int64) int { return int((bytes + unit - 1) / unit) }
	return progress.State{Title: "uploading " + filepath.Base(file.Path), Bars: []progress.Bar{{Name: name, Done: inUnits(sent), Total: inUnits(file.Size)}}}
}
