package cli

import (
	"bytes"
	"io"
	"sync"
	"time"
)

// logbookLimit is how much is kept for a log that nobody reads at the moment, in bytes.
const logbookLimit = 1 << 20

// logbook is the standard error of a daemon, which must outlive it: it keeps what is written until the other end takes it.
// What is too much, or can not be written at all, is lost, and nobody waits for it.
type logbook struct {
	to    io.Writer
	logs  logging
	more  chan struct{} // something was kept
	ended chan struct{} // nothing more is coming
	empty chan struct{} // and all is written

	mu   sync.Mutex
	kept []byte
	lost int
}

func newLogbook(to io.Writer, logs logging) *logbook {
	l := &logbook{to: to, logs: logs, more: make(chan struct{}, 1), ended: make(chan struct{}), empty: make(chan struct{})}
	go l.run()
	return l
}

func (l *logbook) Write(b []byte) (int, error) {
	l.mu.Lock()
	if len(l.kept)+len(b) > logbookLimit {
		l.lost++
	} else {
		l.kept = append(l.kept, b...)
	}
	l.mu.Unlock()
	select {
	case l.more <- struct{}{}:
	default:
	}
	return len(b), nil
}

func (l *logbook) run() {
	defer close(l.empty)
	for open := true; open; {
		select {
		case <-l.more:
		case <-l.ended:
			open = false
		}
		l.mu.Lock()
		text, lost := l.kept, l.lost
		l.kept, l.lost = nil, 0
		l.mu.Unlock()
		if lost > 0 {
			all := bytes.NewBuffer(text)
			l.logs.to(all).Warn("nobody took the log", "lines_lost", lost)
			text = all.Bytes()
		}
		_, _ = l.to.Write(text) // a lost log is no reason to do anything else
	}
}

// end waits, not for long, until what was written has left.
func (l *logbook) end() {
	close(l.ended)
	select {
	case <-l.empty:
	case <-time.After(time.Second):
	}
}
