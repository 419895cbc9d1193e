package runner

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
)

// Sizes in bytes. A log and its older part have 8 MiB; the rest of an agent's 16 is for what it prints between two looks at the size.
const (
	logMax  = 4 << 20
	tailMax = 16 << 10 // is searched for the last line
	lineMax = 200
)

// older is added to a log's name for what was cut from it.
const older = ".1"

// output is what an agent prints. It appends to a file itself: a pipe would end or block it while no hive reads.
type output struct {
	file string

	mu   sync.Mutex
	from int64 // where the present run begins
	cut  bool  // since it began

	sink      *os.File // the file that the present run prints to, or nil
	forwarded int64    // how much of the sink has been in the log
}

// open opens the log for a new run, and tells where that begins.
func (o *output) open() (*os.File, int64, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f, err := create(o.file, os.O_APPEND)
	if err == nil && !o.beginsLine(o.size()) {
		_, _ = f.WriteString("\n") // a full disk hinders no start
	}
	o.from, o.cut = o.size(), false
	return f, o.from, err
}

// beginsLine tells whether a line begins at a place in the log.
func (o *output) beginsLine(at int64) bool {
	before := []byte{'\n'}
	if f, err := os.Open(o.file); err == nil {
		_, _ = f.ReadAt(before, at-1) // there is none before the first
		_ = f.Close()
	}
	return before[0] == '\n'
}

// emptied tells whether the run that began at a time has emptied the log itself, as "echo >/dev/stderr" does.
func (o *output) emptied(began time.Time) bool {
	info, err := os.Stat(o.file)
	return err == nil && (info.Size() == o.from && info.ModTime().After(began) || info.Size() > o.from && !o.beginsLine(o.from))
}

func (o *output) size() int64 {
	info, err := os.Stat(o.file)
	if err != nil {
		return 0
	}
	return info.Size()
}

// last is the last line of the present run that says something.
func (o *output) last(began time.Time) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.forward()
	if o.emptied(began) {
		o.from = 0
	}
	text, _ := tail(o.file, o.from, tailMax)
	if o.cut {
		before, _ := tail(o.file+older, 0, tailMax)
		text = append(before, text...)
	}
	text = bytes.TrimSpace(text)
	return oneLine(text[bytes.LastIndexAny(text, "\r\n")+1:])
}

func (o *output) remove() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return errors.Join(os.RemoveAll(o.file), os.RemoveAll(o.file+older))
}

// tail reads the end of a file, nothing before from unless the file was cut since. What cannot be read is left out.
func tail(file string, from, most int64) (text []byte, size int64) {
	f, err := os.Open(file)
	if err != nil {
		return nil, 0
	}
	defer f.Close() //nolint:errcheck // it was only read
	return readData(f, from, most)
}

// oneLine makes a short line of plain text of anything.
func oneLine(text []byte) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(string(text[:min(len(text), lineMax)]), "")))
}

// trimLogs keeps logs short until ctx ends. It looks at 500 a second, at each at most ten times; at those that were too long in the last
// second, a hundred times.
func (r *Runner) trimLogs(ctx context.Context) {
	loud := map[*agent]time.Time{}
	var round time.Time
	for {
		now := time.Now()
		turn := slices.Collect(maps.Keys(loud))
		if !now.Before(round) {
			turn = slices.DeleteFunc(r.all(), func(a *agent) bool { return a.session.Load() == nil })
			round = now.Add(max(100*time.Millisecond, time.Duration(len(turn))*2*time.Millisecond))
		}
		for _, a := range turn {
			if a.output.trim() {
				loud[a] = now
			}
		}
		maps.DeleteFunc(loud, func(_ *agent, at time.Time) bool { return now.Sub(at) > time.Second })
		pause := round.Sub(now)
		if len(loud) > 0 {
			pause = 10 * time.Millisecond
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}
