package runner

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"

	"muster/edge/hive/internal/sparse"
	"muster/edge/internal/process"
)

// This file rotates the log of an agent by copying and truncating it, because the agent holds the
// file open and cannot be made to reopen it. The open file is called the sink. It is normally the
// log itself; if an operator deletes or renames the log, the agent keeps writing to the sink, and
// new output is copied from there to a new log.

// attach opens the sink of the agent's main process (leader), so that the sink stays accessible if
// the log, at path o.file, is deleted or renamed. If that has already happened, attach opens the
// sink through /proc.
func (o *output) attach(leader process.ID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	path := o.file
	for _, fd := range []string{process.File(leader.PID, "fd/2"), process.File(leader.PID, "fd/1")} {
		// The link reads "<log> (deleted)" for a deleted log, and "<log>.1" or similar for a
		// renamed one.
		if target, _ := os.Readlink(fd); target != o.file && strings.HasPrefix(target, o.file) && !leader.Gone() {
			path = fd
		}
	}
	o.sink, _ = os.OpenFile(path, os.O_RDWR, 0) // on failure, o.sink is nil and only the file at o.file is rotated
	o.forwarded = 0
	if info, err := o.sink.Stat(); err == nil && !unlinked(info) {
		o.forwarded = info.Size()
	}
}

func (o *output) detach() {
	o.mu.Lock()
	defer o.mu.Unlock()
	_ = o.sink.Close() // it may be nil
	o.sink = nil
}

func unlinked(info os.FileInfo) bool { return info.Sys().(*syscall.Stat_t).Nlink == 0 }

// forward does nothing but advance o.forwarded if the sink is the log. Otherwise it appends the
// sink's output after offset o.forwarded to the log, and empties the sink if the sink exceeds
// maxLogBytes. full reports whether the sink was emptied.
func (o *output) forward() (full bool) {
	sink, err := o.sink.Stat()
	if err != nil {
		return false
	}
	log, err := os.Stat(o.file)
	if err == nil && os.SameFile(sink, log) {
		o.forwarded = sink.Size()
		return false
	}
	if err != nil || log.Size() < o.runStart {
		o.runStart = 0 // offset in the log at which the current process's output begins
	}
	text, end := readData(o.sink, o.forwarded, maxLogBytes)
	if unlinked(sink) {
		sparse.PunchHole(o.sink, end) // free the copied range; unlike truncating, this loses no concurrent write
	}
	if o.forwarded = end; overLimit(o.sink) {
		rest, _, _ := readAndTruncate(o.sink, end)
		text, o.forwarded, full = append(text, rest...), 0, true
	}
	if text = bytes.TrimLeft(text, "\x00"); len(text) > 0 {
		if f, err := openForWriting(o.file, os.O_APPEND); err == nil {
			_, _ = f.Write(text) // a full disk drops output, as it does for the agent
			_ = f.Close()
		}
	}
	return full
}

// rotate empties the log if it exceeds maxLogBytes, and saves its last maxLogBytes under the log's
// name plus rotatedSuffix. It reports whether the log or the sink was truncated.
func (o *output) rotate() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	full := o.forward()
	if o.size() <= maxLogBytes {
		return full
	}
	f, err := os.OpenFile(o.file, os.O_RDWR, 0)
	if err != nil {
		return full
	}
	defer f.Close() //nolint:errcheck // nothing was written
	if !overLimit(f) {
		return full
	}
	text, end, err := readAndTruncate(f, 0)
	if err != nil {
		return full
	}
	o.runStart, o.rotated, o.rotations, o.rotatedAt = 0, true, o.rotations+1, end
	_ = os.Remove(o.file + rotatedSuffix) // the sink may have been renamed to this path
	// Ignore a failure: on a full disk, freeing the space matters more than the old output.
	_ = os.WriteFile(o.file+rotatedSuffix, text, 0o600)
	return true
}

// readAndTruncate empties a file and returns up to maxLogBytes from the end of its data after
// offset from, and the offset of that end. Output written between the last read and the truncation is
// lost.
func readAndTruncate(f *os.File, from int64) ([]byte, int64, error) {
	text, end := readData(f, from, maxLogBytes)
	parts := [][]byte{text}
	for len(text) > 0 && len(parts) < 4 { // catch up with the writer
		text, end = readData(f, end, maxLogBytes)
		parts = append(parts, text)
	}
	err := f.Truncate(0)
	text = bytes.Join(parts, nil)
	return text[max(len(text)-maxLogBytes, 0):], end, err
}

// extent is a range of a file that holds data.
type extent struct{ start, end int64 }

// extents returns the size of f and its ranges of data after offset from, or all of them if the
// file has shrunk below from. Logs can be sparse: a writer without O_APPEND keeps its offset when
// the log is truncated, which leaves a hole before its next line.
func extents(f *os.File, from int64) (data []extent, size int64) {
	info, err := f.Stat()
	if err != nil {
		return nil, 0
	}
	if size = info.Size(); from > size || from < 0 {
		from = 0
	}
	for from < size {
		start, err := f.Seek(from, sparse.SeekData)
		if errors.Is(err, syscall.ENXIO) || start >= size {
			break
		}
		end, err2 := f.Seek(start, sparse.SeekHole)
		if err != nil || err2 != nil || end <= from { // the file system does not report holes
			start, end = from, size
		}
		data, from = append(data, extent{start, min(end, size)}), end
	}
	return data, size
}

// overLimit reports whether f contains more than maxLogBytes of data, not counting holes.
func overLimit(f *os.File) bool {
	data, _ := extents(f, 0)
	var total int64
	for _, e := range data {
		total += e.end - e.start
	}
	return total > maxLogBytes
}

// readData returns up to maxBytes from the end of the data after offset from, and the file's size.
// It omits holes, and the NUL bytes that pad the blocks next to them.
func readData(f *os.File, from, maxBytes int64) (text []byte, size int64) {
	data, size := extents(f, from)
	for _, e := range slices.Backward(data) {
		part := make([]byte, min(e.end-e.start, maxBytes-int64(len(text))))
		n, _ := f.ReadAt(part, e.end-int64(len(part)))
		if part = part[:n]; e.start != from {
			part = bytes.TrimLeft(part, "\x00")
		}
		if e.end < size {
			part = bytes.TrimRight(part, "\x00")
		}
		text = append(part, text...)
	}
	return text, size
}
