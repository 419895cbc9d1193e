package cli

import (
	"bytes"
	"io"
	"sync"
	"time"
)

// maxBufferedLog is the number of bytes that an [asyncLog] buffers while its writer is blocked.
const maxBufferedLog = 1 << 20

// asyncLog is the standard error of a daemon. A slow or closed log reader must not stall the
// daemon, so Write only appends to a buffer, and a goroutine writes the buffer out. Writes that do
// not fit in the buffer are dropped and counted. Errors of the underlying writer are ignored.
type asyncLog struct {
	out     io.Writer
	flags   logFlags      // configure the logger that formats the warning about dropped lines
	wake    chan struct{} // signals that Write was called
	closing chan struct{} // closed by close
	done    chan struct{} // closed when run has written the rest of the buffer

	mu      sync.Mutex
	buf     []byte
	dropped int // writes dropped since the buffer was last emptied
}

func newAsyncLog(out io.Writer, flags logFlags) *asyncLog {
	l := &asyncLog{out: out, flags: flags, wake: make(chan struct{}, 1), closing: make(chan struct{}), done: make(chan struct{})}
	go l.run()
	return l
}

func (l *asyncLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	if len(l.buf)+len(b) > maxBufferedLog {
		l.dropped++
	} else {
		l.buf = append(l.buf, b...)
	}
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
	return len(b), nil
}

// run copies the buffer to the underlying writer until the log is closed.
func (l *asyncLog) run() {
	defer close(l.done)
	for open := true; open; {
		select {
		case <-l.wake:
		case <-l.closing:
			open = false
		}
		l.mu.Lock()
		text, dropped := l.buf, l.dropped
		l.buf, l.dropped = nil, 0
		l.mu.Unlock()
		if dropped > 0 {
			withWarning := bytes.NewBuffer(text)
			l.flags.newLogger(withWarning).Warn("log lines dropped because standard error was blocked", "lines_lost", dropped)
			text = withWarning.Bytes()
		}
		_, _ = l.out.Write(text) // the daemon keeps running without a log
	}
}

// close makes run write the rest of the buffer and exit. It waits for that for at most one second.
func (l *asyncLog) close() {
	close(l.closing)
	select {
	case <-l.done:
	case <-time.After(time.Second):
	}
}
