package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/runtime/backoff"
)

// session is one run of an agent: its first process, and all that stay in its session.
type session struct {
	first    process
	began    time.Time
	child    bool          // of this process, which therefore hears how it ends
	stopping atomic.Bool   // its end is no surprise
	ended    chan struct{} // closed once the end of the first process is dealt with

	mu    sync.Mutex
	known []stat // who was last seen in it
}

// members lists who lives in the session. Its id is given to nobody else while anybody is in it, so one process that is certainly the
// agent's vouches for all. Without one they are strangers.
func (s *session) members() ([]stat, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all, err := pids()
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	var members []stat
	ours := false
	for _, pid := range all {
		if id, err := unix.Getsid(pid); err != nil || id != s.first.PID {
			continue
		}
		m, err := statOf(pid)
		if errors.Is(err, errGone) || err == nil && m.session != s.first.PID {
			continue
		} else if err != nil {
			return nil, err
		}
		ours = ours || m.process == s.first || markOf(pid).first == s.first ||
			slices.ContainsFunc(s.known, func(k stat) bool { return k.process == m.process })
		if !m.ended {
			members = append(members, m)
		}
	}
	if !ours {
		members = nil
	}
	s.known = members
	return members, nil
}

// living is how those are now who were last seen. It costs far less than to list them anew.
func (s *session) living() (members []stat) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.known {
		if m, err := k.now(); err == nil && m.session == s.first.PID {
			members = append(members, m)
		}
	}
	return members
}

// still tells whether none of them can go on. Who starts a program with vfork, as shells do, waits in the kernel for as long as its
// child is frozen before that program's start.
func still(members []stat) bool {
	for _, m := range members {
		held := m.blocked && slices.ContainsFunc(members, func(child stat) bool { return child.parent == m.PID && child.frozen })
		if !m.frozen && !held {
			return false
		}
	}
	return true
}

// signal sends signals to each process group of the session, which also reaches who is being forked. It returns who was there before.
func (s *session) signal(signals ...syscall.Signal) ([]stat, error) {
	members, err := s.members()
	told := map[int]bool{}
	for _, m := range members {
		if told[m.group] || m.group <= 1 {
			continue
		}
		told[m.group] = true
		for _, signal := range signals {
			_ = syscall.Kill(-m.group, signal) // who does not obey is found by looking
		}
	}
	return members, err
}

// freeze stops all of the session, and waits a second for them to stand still: one that is in the kernel does when it comes back.
func (s *session) freeze(ctx context.Context) (err error) {
	until(ctx, time.Now().Add(time.Second), func() bool {
		var members []stat
		members, err = s.signal(syscall.SIGSTOP)
		return err == nil && still(members)
	})
	return err
}

// drain waits until nobody is left, and kills who still is at the limit.
func (s *session) drain(ctx context.Context, limit time.Time) error {
	empty := func(signals ...syscall.Signal) bool {
		members, err := s.signal(signals...)
		return err == nil && len(members) == 0
	}
	if !until(ctx, limit, func() bool { return len(s.living()) == 0 && empty() }) && ctx.Err() == nil &&
		!until(ctx, time.Now().Add(stopGrace), func() bool { return empty(syscall.SIGKILL) }) && ctx.Err() == nil {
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
	s.first.sleep(ctx)
	if !until(ctx, time.Time{}, s.first.gone) {
		return ""
	}
	_, _ = s.members() // until it is buried it vouches for what it left, also for those without a mark
	if !s.child {
		return "ended"
	}
	return bury(s.first.PID)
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
