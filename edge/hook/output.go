package hook

import (
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"syscall"
	"time"
)

// pipeSize is the capacity of a Linux pipe, in bytes.
const pipeSize = 64 << 10

// output captures a command's stdout and stderr and forwards them line by line to Command.Out, with
// the secrets in Command.Hide redacted. Background processes of the command inherit the pipes, so
// the pipes are read until the last writer closes them. If this process exits before then, a helper
// process, the drainer, keeps reading the pipes so that the writers get no SIGPIPE.
type output struct {
	stdout, stderr *stream
	release        io.Closer // closing it hands the pipes over to the drainer
}

// stream is the pipe for either stdout or stderr.
type stream struct {
	writeEnd *os.File // given to the command
	readEnd  *os.File
	lines    *lineWriter
	copyDone chan struct{} // closed when the goroutine of startCopying has returned
	eof      bool          // all writers have closed the pipe
}

func newOutput(c Command) (*output, error) {
	redactor, dest := newRedactor(c.Hide), log.New(c.Out, "", 0)
	o := &output{}
	for _, s := range []**stream{&o.stdout, &o.stderr} {
		readEnd, writeEnd, err := os.Pipe()
		if err != nil {
			if o.stdout != nil {
				err = errors.Join(err, o.stdout.writeEnd.Close(), o.stdout.readEnd.Close())
			}
			return nil, fmt.Errorf("create a pipe for the command's output: %w", err)
		}
		*s = &stream{writeEnd: writeEnd, readEnd: readEnd, lines: &lineWriter{dest: dest, redactor: redactor}, copyDone: make(chan struct{})}
	}
	o.release = shareWithDrainer(o.stdout.readEnd, o.stderr.readEnd)
	return o, nil
}

func (o *output) streams() []*stream { return []*stream{o.stdout, o.stderr} }

// startCopying forwards both streams in the background. Call it after trying to start the command,
// even if that failed.
func (o *output) startCopying() {
	for _, s := range o.streams() {
		s.writeEnd.Close() //nolint:errcheck // nothing was written
		go func() {
			defer close(s.copyDone)
			s.forward(-1, time.Time{})
		}()
	}
}

// finish forwards the remaining output of a command that has exited, and returns the last non-blank
// line of stderr. If deadline is not zero, finish also forwards output from the command's children
// until they close the pipes or the deadline passes. If background processes still hold the pipes
// when finish returns, a goroutine forwards their output for the duration grace and then discards
// it. Each of these two phases forwards at most pipeSize bytes per pipe.
func (o *output) finish(deadline time.Time, grace time.Duration) (lastLine string) {
	for _, s := range o.streams() {
		// Interrupt the goroutine of startCopying with a deadline in the past.
		s.readEnd.SetReadDeadline(time.Unix(1, 0)) //nolint:errcheck // pipes support deadlines
		<-s.copyDone
		s.forwardBuffered()
	}
	o.forBoth(func(s *stream) {
		if !deadline.IsZero() {
			s.forward(pipeSize, deadline)
		}
		if s.eof || !deadline.IsZero() {
			s.lines.flush()
		}
	})
	lastLine = o.stderr.lines.lastLine
	if o.stdout.eof && o.stderr.eof {
		o.close()
		return lastLine
	}
	logUntil := time.Now().Add(grace)
	go func() {
		defer o.close()
		o.forBoth(func(s *stream) {
			s.forward(pipeSize, logUntil)
			s.lines.flush()
			s.readEnd.SetReadDeadline(time.Time{}) //nolint:errcheck // pipes support deadlines
			io.Copy(io.Discard, s.readEnd)         //nolint:errcheck // the output is discarded anyway
		})
	}()
	return lastLine
}

// forBoth calls do for both streams concurrently and waits for the calls to return.
func (o *output) forBoth(do func(*stream)) {
	var wg sync.WaitGroup
	for _, s := range o.streams() {
		wg.Go(func() { do(s) })
	}
	wg.Wait()
}

func (o *output) close() {
	for _, s := range o.streams() {
		s.lines.flush()
		s.readEnd.Close() //nolint:errcheck // read-only file
	}
	o.release.Close() //nolint:errcheck // nothing was written
}

// forward copies from the pipe to s.lines until EOF or a read error. If maxBytes is not negative,
// it also stops after that many bytes or at the deadline.
func (s *stream) forward(maxBytes int64, deadline time.Time) {
	if s.eof {
		return
	}
	reader := io.Reader(s.readEnd)
	if maxBytes >= 0 {
		s.readEnd.SetReadDeadline(deadline) //nolint:errcheck // pipes support deadlines
		reader = io.LimitReader(reader, maxBytes)
	}
	n, err := io.Copy(s.lines, reader)
	s.eof = err == nil && (maxBytes < 0 || n < maxBytes)
}

// forwardBuffered copies the data that is already in the pipe, without blocking, and sets s.eof if
// no writer remains.
func (s *stream) forwardBuffered() {
	pipe, err := s.readEnd.SyscallConn()
	if err != nil || s.eof {
		return
	}
	s.readEnd.SetReadDeadline(time.Time{}) //nolint:errcheck // pipes support deadlines
	b := make([]byte, pipeSize)
	pipe.Read(func(fd uintptr) bool { //nolint:errcheck // the next read returns the same error
		for remaining := len(b); remaining > 0; {
			n, err := syscall.Read(int(fd), b[:remaining])
			if errors.Is(err, syscall.EINTR) {
				continue
			}
			if s.eof = n == 0 && err == nil; n <= 0 {
				break
			}
			s.lines.Write(b[:n]) //nolint:errcheck // lineWriter never fails
			remaining -= n
		}
		return true
	})
}
