package runner

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/runtime/backoff"
)

// session is one run of an agent: its first process, and all descendants of that.
type session struct {
	first    process
	began    time.Time
	child    bool          // of this process, which therefore hears how it ends
	stopping atomic.Bool   // its end is no surprise
	ended    chan struct{} // closed once the end of the first process is dealt with
	exited   atomic.Bool   // the first process has exited, so its pid may be reused
	cgroup   cgroup
	peers    *sync.Map // Runner.sessions

	pausing sync.Mutex // orders SIGSTOP from a health check before a later SIGCONT
	paused  bool

	mu          sync.Mutex
	known       []member // from the last scan
	hiddenGroup bool     // the first process group may have members that /proc hides
}

// kill sends SIGKILL to all members, and reports whether there were none.
func (s *session) kill() bool {
	members, err := s.signal(syscall.SIGKILL)
	s.cgroup.kill()
	if err != nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hiddenGroup = false // only zombies can keep the group in existence now
	return len(members) == 0
}

// drain waits until nobody is left, and kills who still is at the limit.
func (s *session) drain(ctx context.Context, limit time.Time) error {
	empty := func() bool {
		members, err := s.members()
		return err == nil && len(members) == 0
	}
	if !until(ctx, limit, func() bool { return len(s.living()) == 0 && empty() }) && ctx.Err() == nil &&
		!until(ctx, time.Now().Add(stopGrace), s.kill) && ctx.Err() == nil {
		return fmt.Errorf("processes of session %d do not end, not even by SIGKILL", s.first.PID)
	}
	select {
	case <-s.ended:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// wait waits for the end of the first process and tells how it was; "" when ctx ended first.
func (s *session) wait(ctx context.Context) string {
	if _, err := s.leader(); err == nil || s.child {
		s.peers.Store(s.first.PID, s)
		s.mu.Lock()
		s.hiddenGroup = procHides()
		s.mu.Unlock()
	}
	s.first.sleep(ctx)
	if !until(ctx, time.Time{}, s.first.gone) {
		return ""
	}
	s.exited.Store(true)
	s.peers.CompareAndDelete(s.first.PID, s)
	_, _ = s.members() // until it is buried it vouches for what it left, also for those without a mark
	if !s.child {
		return "ended"
	}
	why := bury(s.first.PID)
	if why == "exit status 0" && len(s.living()) > 0 {
		why += " (background processes are stopped; the command must stay in the foreground)"
	}
	return why
}

// bury waits for a child and tells how it ended.
func bury(pid int) string {
	for {
		var status syscall.WaitStatus
		switch _, err := syscall.Wait4(pid, &status, 0, nil); {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return "ended"
		case status.Signaled():
			return fmt.Sprintf("signal: %s (%s)", status.Signal(), unix.SignalName(status.Signal()))
		default:
			return fmt.Sprintf("exit status %d", status.ExitStatus())
		}
	}
}

// until asks, less and less often, whether something is so, and tells whether it was before ctx ended or the limit came; zero is none.
func until(ctx context.Context, limit time.Time, so func() bool) bool {
	for asked := 0; !so(); asked++ {
		if !limit.IsZero() && !time.Now().Before(limit) {
			return false
		}
		select {
		case <-ctx.Done():
			return false
		case <-time.After(backoff.After(asked, time.Millisecond, 200*time.Millisecond)):
		}
	}
	return true
}
