package runner

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// scanRounds bounds how often one scan lists /proc. Listing again finds the child of a process that
// forked and exited during the previous round, as a daemon does.
const scanRounds = 4

// member is a process that belongs, or may belong, to an agent.
type member struct {
	stat
	proven     bool // it is certainly the agent's
	wholeGroup bool // and so is its whole process group
}

// descendants returns the proven candidates and all that follow from them: the children of a
// member, the sessions that members lead, and the agent's own session while a member is in it. A
// session's id is not reused while any process is in it, and no outsider can join it.
func descendants(candidates []member, firstSession int) []member {
	pids, sessions := map[int]bool{}, map[int]bool{}
	for grown := true; grown; {
		grown = false
		for _, c := range candidates {
			if !pids[c.PID] && (c.proven || pids[c.parent] || sessions[c.session]) {
				pids[c.PID], grown = true, true
				if c.session == c.PID || c.session == firstSession {
					sessions[c.session] = true
				}
			}
		}
	}
	var members []member
	for _, c := range candidates {
		if pids[c.PID] && !c.ended {
			members = append(members, member{c.stat, true, sessions[c.session]})
		}
	}
	slices.SortFunc(members, func(a, b member) int { return cmp.Or(cmp.Compare(a.Started, b.Started), a.PID-b.PID) })
	return members
}

// members lists the agent's live processes, oldest first.
func (s *session) members() ([]member, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var candidates []member
	seen := map[int]bool{os.Getpid(): true} // an agent may have started this hive
	hiding := procHides()
	if first, err := s.leader(); err == nil {
		candidates, seen[first.PID] = append(candidates, member{stat: first, proven: true}), true
		s.hiddenGroup = hiding || first.hidden
	} else if !errors.Is(err, errGone) {
		return nil, err
	}
	for round, grown := 0, true; grown && round < scanRounds; round++ {
		listed, err := pids()
		contained, err2 := s.cgroup.pids()
		if err := errors.Join(err, err2); err != nil {
			return nil, fmt.Errorf("list processes: %w", err)
		}
		for _, k := range s.known {
			listed = append(listed, k.PID)
		}
		if hiding {
			for _, m := range descendants(candidates, s.first.PID) {
				contained = append(contained, childrenOf(m.PID)...)
			}
		}
		grown = false
		for i, pid := range slices.Concat(contained, listed) {
			if seen[pid] {
				continue
			}
			seen[pid], grown = true, true
			c, err := s.inspect(pid, i < len(contained))
			if err != nil && !errors.Is(err, errGone) {
				return nil, err
			} else if c.PID != 0 {
				candidates = append(candidates, c)
			}
		}
	}
	s.known = descendants(candidates, s.first.PID)
	if s.hiddenGroup = s.hiddenGroup && syscall.Kill(-s.first.PID, 0) == nil; s.hiddenGroup {
		// One entry without a pid stands for whatever /proc hides of the first process group.
		s.known = append(s.known, member{stat{group: s.first.PID, hidden: true}, true, true})
	}
	return slices.Clone(s.known), nil
}

// inspect gathers the direct evidence that a process is the agent's. Kernel threads and the
// sessions of other agents yield a zero member at the cost of one system call.
func (s *session) inspect(pid int, proven bool) (member, error) {
	if id, err := unix.Getsid(pid); err == nil && !proven && id != s.first.PID {
		if _, other := s.peers.Load(id); other || id == 0 {
			return member{}, nil
		}
	}
	p, err := statOf(pid)
	switch {
	case err != nil:
		return member{}, err
	case proven:
	case p.hidden:
		proven = tagOf(pid) == s.first.tag()
	case p.process == s.first || slices.ContainsFunc(s.known, func(k member) bool { return k.process == p.process }):
		proven = true
	case p.Started >= s.first.Started:
		proven = tagOf(pid) == s.first.tag() || markOf(pid).first == s.first
	}
	return member{stat: p, proven: proven}, nil
}

// leader returns the state of the first process, or errGone. If /proc hides the process and nothing
// else proves that its pid was not reused, the error is errHidden: the runner then neither signals
// the process nor starts a second copy.
func (s *session) leader() (stat, error) {
	if s.exited.Load() {
		return stat{}, errGone
	}
	first, err := s.first.now()
	if errors.Is(err, errHidden) {
		if contained, _ := s.cgroup.pids(); s.child || slices.Contains(contained, first.PID) {
			return first, nil
		}
	}
	return first, err
}

// living refreshes the members that were last listed, which costs far less than a new scan.
func (s *session) living() (members []member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, k := range s.known {
		if p, err := statOf(k.PID); err == nil && p.process == k.process && !p.ended {
			members = append(members, member{stat: p})
		}
	}
	return members
}

// signal sends signals to every member, and returns the members as they were before. Where it can,
// it signals a whole process group, which also reaches a child that is just being forked.
func (s *session) signal(signals ...syscall.Signal) ([]member, error) {
	members, err := s.members()
	for _, signal := range signals {
		order := slices.All(members)
		if signal == syscall.SIGCONT { // children first: su stops itself again if it sees a stopped child
			order = slices.Backward(members)
		}
		signalled := map[int]bool{}
		for _, m := range order {
			if !m.wholeGroup || m.group <= 1 || m.group == syscall.Getpgrp() {
				m.process.signal(signal)
			} else if !signalled[m.group] {
				signalled[m.group] = true
				_ = syscall.Kill(-m.group, signal) // callers check the effect
			}
		}
	}
	return members, err
}
