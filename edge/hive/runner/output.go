package runner

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"muster/internal/ctxtime"
)

// Sizes in bytes. A log and its rotated part take up to 8 MiB together. Muster's manual promises at
// most 16 MiB per agent, which leaves 8 MiB for output written between two size checks.
const (
	maxLogBytes  = 4 << 20  // a larger log is rotated
	maxTailBytes = 16 << 10 // how much of the log is searched for the last line
)

// rotatedSuffix is appended to a log's name to name its rotated part.
const rotatedSuffix = ".1"

// output manages the log file of one agent, across all of its runs. The agent appends to the file
// directly, because a pipe would kill or block it whenever Muster is not running to read the pipe.
// See rotate.go for rotation.
type output struct {
	file string

	mu       sync.Mutex
	runStart int64 // offset at which the current run's output starts
	rotated  bool  // the log was rotated during the current run

	rotations int64 // how often this process has rotated the log
	rotatedAt int64 // the offset in the old log at which its rotated part ends

	// sink is the file that the current run has open. Normally that is the log. If the log is
	// renamed or deleted during a run, the agent keeps writing to sink, and the method forward
	// copies that output to a new log.
	sink      *os.File // may be nil
	forwarded int64    // offset up to which the contents of sink have reached the log
}

// open opens the log for a new run, and returns the offset at which the run's output will start.
func (o *output) open() (*os.File, int64, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f, err := openForWriting(o.file, os.O_APPEND)
	if err == nil && !o.startsLine(o.size()) {
		_, _ = f.WriteString("\n") // a full disk must not prevent the start
	}
	o.runStart, o.rotated = o.size(), false
	return f, o.runStart, err
}

// startsLine reports whether offset is at the start of a line in the log.
func (o *output) startsLine(offset int64) bool {
	before := []byte{'\n'}
	if f, err := os.Open(o.file); err == nil {
		_, _ = f.ReadAt(before, offset-1) // fails at offset 0, which leaves the newline
		_ = f.Close()
	}
	return before[0] == '\n'
}

// truncatedByAgent reports whether the run that started at startedAt has truncated the log and
// written to it again, as "echo >/dev/stderr" does.
func (o *output) truncatedByAgent(startedAt time.Time) bool {
	info, err := os.Stat(o.file)
	// After a truncation, either the file was modified since startedAt although its size equals
	// runStart again, or it has grown past runStart and that offset is no longer at the start of a
	// line. (A file that is shorter than runStart is handled by tail.)
	return err == nil && (info.Size() == o.runStart && info.ModTime().After(startedAt) || info.Size() > o.runStart && !o.startsLine(o.runStart))
}

func (o *output) size() int64 {
	info, err := os.Stat(o.file)
	if err != nil {
		return 0
	}
	return info.Size()
}

// runTail returns the end of the output of the current run, which started at startedAt.
func (o *output) runTail(startedAt time.Time) []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forward()
	if o.truncatedByAgent(startedAt) {
		o.runStart = 0
	}
	text, _ := tail(o.file, o.runStart, maxTailBytes)
	if o.rotated {
		before, _ := tail(o.file+rotatedSuffix, 0, maxTailBytes)
		text = append(before, text...)
	}
	return text
}

// A run that fails within shortRun has probably failed to start. Its error also quotes the start of its output.
const shortRun = 30 * time.Second

func (o *output) remove() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return errors.Join(os.RemoveAll(o.file), os.RemoveAll(o.file+rotatedSuffix))
}

// tail returns up to maxBytes from the end of a file, and the file's size. It ignores data before
// offset from, unless the file has shrunk below that offset. Read errors shorten the result.
func tail(file string, from, maxBytes int64) (text []byte, size int64) {
	f, err := os.Open(file)
	if err != nil {
		return nil, 0
	}
	defer f.Close() //nolint:errcheck // read-only file
	return readData(f, from, maxBytes)
}

// rotateLogs rotates oversized logs until ctx is done. It checks each running agent's log every 100
// ms, or less often if that would exceed 500 checks per second. Logs that were rotated within the
// last second are checked every 10 ms.
func (r *Runner) rotateLogs(ctx context.Context) {
	noisy := map[*agent]time.Time{} // agents whose log was rotated within the last second, and when
	var nextSweep time.Time
	for {
		now := time.Now()
		batch := slices.Collect(maps.Keys(noisy))
		if !now.Before(nextSweep) {
			// current is nil for an agent without a running process.
			batch = slices.DeleteFunc(r.all(), func(a *agent) bool { return a.current.Load() == nil })
			nextSweep = now.Add(max(100*time.Millisecond, time.Duration(len(batch))*2*time.Millisecond))
		}
		for _, a := range batch {
			if a.output.rotate() {
				noisy[a] = now
			}
		}
		maps.DeleteFunc(noisy, func(_ *agent, last time.Time) bool { return now.Sub(last) > time.Second })
		pause := nextSweep.Sub(now)
		if len(noisy) > 0 {
			pause = 10 * time.Millisecond
		}
		if !ctxtime.Sleep(ctx, pause) {
			return
		}
	}
}
