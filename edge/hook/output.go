package hook

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"syscall"
	"time"
)

// pipeSize is how much a pipe holds that nobody reads, and how much is heard of what a command left running, in bytes.
const pipeSize = 64 << 10

// output is what a command prints. It is read until nobody is left who could write to it, which may be for longer than we live.
type output struct {
	stdout, stderr *stream
	held           io.Closer // what the keeper has of it; closed once we are through with it
}

// stream is one of the two.
type stream struct {
	in    *os.File // the command's end
	from  *os.File
	to    *lines
	heard chan struct{} // closed when nobody reads it
	ended bool          // nobody can write to it any more
}

func newOutput(c Command) (*output, error) {
	hide, to := newHider(c.Hide), &shared{to: c.Out}
	o := &output{}
	for _, s := range []**stream{&o.stdout, &o.stderr} {
		from, in, err := os.Pipe()
		if err != nil {
			if o.stdout != nil {
				err = errors.Join(err, o.stdout.in.Close(), o.stdout.from.Close())
			}
			return nil, fmt.Errorf("make a pipe for what the command prints: %w", err)
		}
		*s = &stream{in: in, from: from, to: &lines{to: to, hide: hide}, heard: make(chan struct{})}
	}
	o.held = keep(o.stdout.from, o.stderr.from)
	return o, nil
}

func (o *output) streams() []*stream { return []*stream{o.stdout, o.stderr} }

// begin listens, once the command has its ends or has failed to start.
func (o *output) begin() {
	for _, s := range o.streams() {
		s.in.Close() //nolint:errcheck // nothing was written
		go func() {
			defer close(s.heard)
			s.follow(-1, time.Time{})
		}()
	}
}

// end is called when the command has ended. It returns the last line on standard error, all that the command printed being passed on;
// until limit, zero for none, it waits for what others may still say of it. What is left running is heard for a while, and not stopped.
func (o *output) end(limit time.Time, grace time.Duration) (last string) {
	for _, s := range o.streams() {
		s.from.SetReadDeadline(time.Unix(1, 0)) //nolint:errcheck // a pipe has deadlines
		<-s.heard
		s.rest()
	}
	o.each(func(s *stream) {
		if !limit.IsZero() {
			s.follow(pipeSize, limit)
		}
		if s.ended || !limit.IsZero() {
			s.to.end()
		}
	})
	last = o.stderr.to.last
	if o.stdout.ended && o.stderr.ended {
		o.close()
		return last
	}
	heard := time.Now().Add(grace)
	go func() {
		defer o.close()
		o.each(func(s *stream) {
			s.follow(pipeSize, heard)
			s.to.end()
			s.from.SetReadDeadline(time.Time{}) //nolint:errcheck // a pipe has deadlines
			io.Copy(io.Discard, s.from)         //nolint:errcheck // it ends when nobody is left who writes
		})
	}()
	return last
}

func (o *output) each(do func(*stream)) {
	var both sync.WaitGroup
	for _, s := range o.streams() {
		both.Go(func() { do(s) })
	}
	both.Wait()
}

func (o *output) close() {
	for _, s := range o.streams() {
		s.to.end()
		s.from.Close() //nolint:errcheck // it was only read
	}
	o.held.Close() //nolint:errcheck // nothing was written
}

// follow passes on what is written, until nobody can write any more, or until most bytes or the limit; below 0 and zero are none.
func (s *stream) follow(most int64, limit time.Time) {
	if s.ended {
		return
	}
	from := io.Reader(s.from)
	if most >= 0 {
		s.from.SetReadDeadline(limit) //nolint:errcheck // a pipe has deadlines
		from = io.LimitReader(from, most)
	}
	n, err := io.Copy(s.to, from)
	s.ended = err == nil && (most < 0 || n < most)
}

// rest passes on what the command had written when it ended, and sees whether anybody else is left who could write.
func (s *stream) rest() {
	pipe, err := s.from.SyscallConn()
	if err != nil || s.ended {
		return
	}
	s.from.SetReadDeadline(time.Time{}) //nolint:errcheck // a pipe has deadlines
	b := make([]byte, pipeSize)
	pipe.Read(func(fd uintptr) bool { //nolint:errcheck // what cannot be read is found out by who reads next
		for left := len(b); left > 0; {
			n, err := syscall.Read(int(fd), b[:left])
			if errors.Is(err, syscall.EINTR) {
				continue
			}
			if s.ended = n == 0 && err == nil; n <= 0 {
				break
			}
			s.to.Write(b[:n]) //nolint:errcheck // it never fails
			left -= n
		}
		return true
	})
}
