package runner

import (
	"context"
	"slices"
	"syscall"
	"time"
)

// freeze pauses all members, and waits a second for that to take effect: a process in the kernel
// stops only when it returns.
func (s *session) freeze(ctx context.Context) (err error) {
	s.setPaused(true)
	until(ctx, time.Now().Add(time.Second), func() bool {
		var members []member
		members, err = s.suspend()
		return err == nil && s.still(members)
	})
	return err
}

// suspend sends SIGSTOP if the session is still meant to be paused. The cgroup's freezer is used
// only for processes that the hive may not signal, because an older hive could not thaw it.
func (s *session) suspend() ([]member, error) {
	s.pausing.Lock()
	defer s.pausing.Unlock()
	if !s.paused {
		return s.members()
	}
	members, err := s.signal(syscall.SIGSTOP)
	for i, m := range members {
		if m.PID != 0 && m.outOfReach() {
			s.cgroup.freeze()
		} else if m.hidden {
			members[i].frozen = true // its state is unreadable, but SIGSTOP cannot be ignored
		}
	}
	return members, err
}

// frozen reports whether all members are still paused. Hidden ones are sent SIGSTOP again, since
// there is no other way to know.
func (s *session) frozen() bool {
	members := s.living()
	if len(members) > 0 && !slices.ContainsFunc(members, func(m member) bool { return m.hidden }) {
		return s.still(members)
	}
	members, err := s.suspend()
	return err == nil && s.still(members)
}

// still reports whether none of the members can run. A parent that used vfork, as shells do, waits
// in the kernel for as long as its child is stopped before exec.
func (s *session) still(members []member) bool {
	var contained []int
	if s.cgroup.frozen() {
		contained, _ = s.cgroup.pids() // after an error they count as running
	}
	for _, m := range members {
		held := m.blocked && slices.ContainsFunc(members, func(child member) bool { return child.parent == m.PID && child.frozen })
		if !m.frozen && !held && !slices.Contains(contained, m.PID) {
			return false
		}
	}
	return true
}

// wake sends the given signals and resumes all members. It reports whether any was frozen.
func (s *session) wake(signals ...syscall.Signal) (bool, error) {
	s.setPaused(false)
	frozen := s.cgroup.frozen()
	members, err := s.signal(append(signals, syscall.SIGCONT)...)
	s.cgroup.thaw()
	return frozen || slices.ContainsFunc(members, func(m member) bool { return m.frozen }), err
}

func (s *session) setPaused(paused bool) {
	s.pausing.Lock()
	defer s.pausing.Unlock()
	s.paused = paused
}
