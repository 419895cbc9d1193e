package runs

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"muster/edge/hive/internal/lines"
	"muster/edge/hive/internal/sparse"
	"muster/wire"
)

// This file keeps and reads a run's output. The command appends to a file. An offset in it stays valid,
// because old output is freed by punching a hole.

// maxOutput is how much of the end of a run's output is kept.
const maxOutput = 16 << 20

// limitOutput frees old output until done is closed.
func (r *run) limitOutput(done <-chan struct{}) {
	f, err := os.OpenFile(r.path(outputFile), os.O_WRONLY, 0)
	if err != nil {
		return
	}
	defer f.Close() //nolint:errcheck // nothing was written
	for tick, isDone := time.Tick(100*time.Millisecond), false; !isDone; {
		select {
		case <-done:
			isDone = true
		case <-tick:
		}
		if info, err := f.Stat(); err == nil && info.Size() > maxOutput {
			sparse.PunchHole(f, info.Size()-maxOutput)
		}
	}
}

// read returns up to limit bytes of the kept output from an offset, or from the end if offset is negative.
// start is the offset of the result.
func (r *run) read(offset, limit int64) (text []byte, start int64, err error) {
	f, err := os.Open(r.path(outputFile))
	if errors.Is(err, fs.ErrNotExist) { // it has not started
		return nil, 0, nil
	} else if err != nil {
		return nil, 0, err
	}
	defer f.Close() //nolint:errcheck // read-only file
	size, err := f.Seek(0, io.SeekEnd)
	if offset < 0 {
		offset = size - limit
	} else if offset > size { // the command has truncated the file
		offset = 0
	}
	start = max(offset, size-maxOutput, 0)
	text = make([]byte, min(size-start, limit))
	n, readErr := f.ReadAt(text, start)
	if errors.Is(readErr, io.EOF) {
		readErr = nil
	}
	return text[:n], start, errors.Join(err, readErr)
}

// summary quotes the output for an error.
func (r *run) summary() string {
	const limit = 16 << 10
	text, start, _ := r.read(-1, limit) // the quote is optional
	return lines.Quote(r.cache.Redact(text), start == 0)
}

// maskOutput overwrites the run's secrets in its output.
func (r *run) maskOutput() error {
	text, start, err := r.read(0, maxOutput)
	masked := r.cache.Mask(text)
	if err != nil || bytes.Equal(masked, text) {
		return err
	}
	f, err := os.OpenFile(r.path(outputFile), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(masked, start)
	return errors.Join(err, f.Sync(), f.Close())
}

// Logs returns part of the output of the run that q names. It holds back an incomplete line while the
// command runs, so that no secret is split between two replies.
func (rs *Runs) Logs(app string, q wire.LogQuery) (logs wire.Logs, err error) {
	rs.mu.Lock()
	r := rs.find(app, q.Run)
	isActive := r != nil && r.Reply.State == wire.RunRunning || r != nil && r.Reply.State == wire.RunPending
	rs.mu.Unlock()
	if r == nil {
		return logs, wire.Invalid("run", "the hive does not have the output of this run; it keeps at most %d runs of an app", keptRuns)
	}
	offset, _ := strconv.ParseInt(q.After, 10, 64) // 0 without After
	if q.Tail != nil {
		offset = -1
	}
	r.secrets.RLock()
	defer r.secrets.RUnlock()
	text, start, err := r.read(offset, wire.LogBytesMax)
	if err != nil {
		return logs, wire.Errorf(wire.Internal, "the hive cannot read the output: %v", err)
	}
	isCut := len(text) == wire.LogBytesMax && q.Tail == nil
	if end := bytes.LastIndexByte(text, '\n') + 1; isCut && end == 0 { // one long line
		for n := 1; n < utf8.UTFMax; n++ {
			if at := len(text) - n; !utf8.FullRune(text[at:]) {
				text = text[:at]
				break
			}
		}
	} else if isCut || isActive {
		text = text[:end]
	}
	logs.Next, logs.Skipped = strconv.FormatInt(start+int64(len(text)), 10), start != offset
	if q.Tail != nil {
		all := len(text)
		text = lines.Last(text, *q.Tail)
		logs.Skipped = start > 0 && len(text) == all
	}
	logs.Text = strings.ToValidUTF8(string(r.cache.Redact(text)), "\uFFFD")
	return logs, nil
}
