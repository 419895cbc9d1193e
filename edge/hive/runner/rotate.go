package runner

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"

	"muster/edge/internal/process"
)

// attach opens the file that a run prints to, so that it stays within reach if the log is deleted
// or renamed. For an adopted process that may have happened already.
func (o *output) attach(first process.ID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	path := o.file
	for _, fd := range []string{process.File(first.PID, "fd/2"), process.File(first.PID, "fd/1")} {
		if target, _ := os.Readlink(fd); target != o.file && strings.HasPrefix(target, o.file) && !first.Gone() {
			path = fd
		}
	}
	o.sink, _ = os.OpenFile(path, os.O_RDWR, 0) // without it, the log is still rotated by name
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

// forward copies new output to the log if the agent prints to a file that no longer has the log's
// name, and keeps that file within the limit. It reports whether the limit was reached.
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
	if err != nil || log.Size() < o.from {
		o.from = 0
	}
	text, end := readData(o.sink, o.forwarded, logMax)
	if unlinked(sink) {
		punchHole(o.sink, end) // unlike truncating, this loses no concurrent write
	}
	if o.forwarded = end; overLimit(o.sink) {
		rest, _ := cutData(o.sink, end)
		text, o.forwarded, full = append(text, rest...), 0, true
	}
	if text = bytes.TrimLeft(text, "\x00"); len(text) > 0 {
		if f, err := create(o.file, os.O_APPEND); err == nil {
			_, _ = f.Write(text) // a full disk drops output, as it does for the agent
			_ = f.Close()
		}
	}
	return full
}

// trim rotates the log if it is over the limit, and reports whether it was.
func (o *output) trim() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	full := o.forward()
	if o.size() <= logMax {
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
	text, err := cutData(f, 0)
	if err != nil {
		return full
	}
	o.from, o.cut = 0, true
	_ = os.Remove(o.file + older)               // the sink may have been renamed to this
	_ = os.WriteFile(o.file+older, text, 0o600) // on a full disk it is better gone
	return true
}

// cutData empties a file and returns at most the last logMax bytes after from. A write between the
// last read and the truncation is lost.
func cutData(f *os.File, from int64) ([]byte, error) {
	text, end := readData(f, from, logMax)
	parts := [][]byte{text}
	for len(text) > 0 && len(parts) < 4 { // catch up with the writer
		text, end = readData(f, end, logMax)
		parts = append(parts, text)
	}
	err := f.Truncate(0)
	text = bytes.Join(parts, nil)
	return text[max(len(text)-logMax, 0):], err
}

// extent is a range of a file that holds data.
type extent struct{ start, end int64 }

// extents lists the data after from, or all data if the file has shrunk below from. A writer without
// O_APPEND keeps its offset when the log is rotated, which leaves a hole before its next line.
func extents(f *os.File, from int64) (data []extent, size int64) {
	info, err := f.Stat()
	if err != nil {
		return nil, 0
	}
	if size = info.Size(); from > size || from < 0 {
		from = 0
	}
	for from < size {
		start, err := f.Seek(from, seekData)
		if errors.Is(err, syscall.ENXIO) || start >= size {
			break
		}
		end, err2 := f.Seek(start, seekHole)
		if err != nil || err2 != nil || end <= from { // the file system does not report holes
			start, end = from, size
		}
		data, from = append(data, extent{start, min(end, size)}), end
	}
	return data, size
}

func overLimit(f *os.File) bool {
	data, _ := extents(f, 0)
	var total int64
	for _, e := range data {
		total += e.end - e.start
	}
	return total > logMax
}

// readData returns up to most bytes from the end of the data after from, and the file's size. It
// leaves out holes, and the NULs that pad the blocks next to them.
func readData(f *os.File, from, most int64) (text []byte, size int64) {
	data, size := extents(f, from)
	for _, e := range slices.Backward(data) {
		part := make([]byte, min(e.end-e.start, most-int64(len(text))))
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
