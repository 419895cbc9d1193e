package process

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// This file finds and signals the members of a Tree: the leader and all of its descendants. A
// process is a member if it is in the tree's cgroup, was a member in the previous scan
// (Tree.known), has inherited the leader's mark or tag, or is related to a member as described at
// selectMembers. The mark is an environment variable and the tag is the value of an unenforced
// resource limit; both identify the leader.
//
// If /proc is mounted with hidepid, it hides processes that have changed their user or gained
// capabilities. Such a process is Hidden: its parent, start time and environment are unreadable.

// scanRounds limits how many times one scan lists /proc. Listing again finds the child of a process
// that forked and exited during the previous round, as a daemon does.
const scanRounds = 4

// member is a process that belongs to a tree, or a candidate that may belong to it.
type member struct {
	Stat
	proven     bool // the process definitely belongs to the tree
	wholeGroup bool // every process in its process group belongs to the tree too
}

// selectMembers returns the live members among the candidates, oldest first. Starting from the
// proven candidates, it repeatedly adds the children of members, the processes in a session that a
// member leads, and the processes in leaderSession if a member is in that session. Adding sessions
// is safe: a session id is not reused while any process has it, and a process cannot move into an
// existing session.
func selectMembers(candidates []member, leaderSession int) []member {
	pids, sessions := map[int]bool{}, map[int]bool{}
	for grown := true; grown; {
		grown = false
		for _, c := range candidates {
			if !pids[c.PID] && (c.proven || pids[c.Parent] || sessions[c.Session]) {
				pids[c.PID], grown = true, true
				if c.Session == c.PID || c.Session == leaderSession {
					sessions[c.Session] = true
				}
			}
		}
	}
	var members []member
	for _, c := range candidates {
		if pids[c.PID] && !c.Exited {
			members = append(members, member{Stat: c.Stat, proven: true, wholeGroup: sessions[c.Session]})
		}
	}
	slices.SortFunc(members, func(a, b member) int { return cmp.Or(cmp.Compare(a.Started, b.Started), a.PID-b.PID) })
	return members
}

// scan searches all processes of the host and returns the live members, oldest first.
func (t *Tree) scan() ([]member, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var candidates []member
	seen := map[int]bool{os.Getpid(): true} // never select this process, even if the agent started it
	hidepid := hidepidActive()
	if leader, err := t.LeaderStat(); err == nil {
		candidates, seen[leader.PID] = append(candidates, member{Stat: leader, proven: true}), true
		t.hiddenGroup = hidepid || leader.Hidden // the leader's process group may have hidden members
	} else if !errors.Is(err, ErrGone) {
		return nil, err
	}
	for round, grown := 0, true; grown && round < scanRounds; round++ {
		unproven, err := listPIDs()
		proven, err2 := t.Cgroup.pids()
		if err := errors.Join(err, err2); err != nil {
			return nil, fmt.Errorf("list processes: %w", err)
		}
		for _, id := range t.known { // members of the last scan, which hidepid may hide from the listing by now
			unproven = append(unproven, id.PID)
		}
		if hidepid {
			for _, m := range selectMembers(candidates, t.Leader.PID) {
				proven = append(proven, listChildren(m.PID)...)
			}
		}
		grown = false
		for i, pid := range slices.Concat(proven, unproven) {
			if seen[pid] {
				continue
			}
			seen[pid], grown = true, true
			c, err := t.inspect(pid, i < len(proven))
			if err != nil && !errors.Is(err, ErrGone) {
				return nil, err
			} else if c.PID != 0 {
				candidates = append(candidates, c)
			}
		}
	}
	members := selectMembers(candidates, t.Leader.PID)
	t.known = nil
	for _, m := range members {
		t.known = append(t.known, m.ID)
	}
	if t.hiddenGroup = t.hiddenGroup && syscall.Kill(-t.Leader.PID, 0) == nil; t.hiddenGroup {
		// One entry without a pid represents all hidden processes in the leader's process group.
		members = append(members, member{Stat: Stat{Group: t.Leader.PID, Hidden: true}, proven: true, wholeGroup: true})
	}
	return members, nil
}

// inspect returns pid as a candidate. If proven is false, inspect sets the candidate's proven field
// if the process is the leader, was a member in the last scan, or has the leader's tag or mark.
// Unproven kernel threads and processes in the sessions of other trees yield a zero member, at the
// cost of a single system call.
func (t *Tree) inspect(pid int, proven bool) (member, error) {
	if session, err := unix.Getsid(pid); err == nil && !proven && session != t.Leader.PID {
		if _, otherTree := t.peers.Load(session); otherTree || session == 0 { // peers is keyed by each tree's leader pid
			return member{}, nil
		}
	}
	s, err := ReadStat(pid)
	switch {
	case err != nil:
		return member{}, err
	case proven:
	case s.Hidden:
		proven = readTag(pid) == t.Leader.tag()
	case s.ID == t.Leader || slices.Contains(t.known, s.ID):
		proven = true
	case s.Started >= t.Leader.Started: // an older process cannot be a descendant
		proven = readTag(pid) == t.Leader.tag() || ReadEnv(pid).Mark(AgentMarkVar).Leader == t.Leader
	}
	return member{Stat: s, proven: proven}, nil
}

// liveMembers returns the current state of the members from the last scan that have not exited.
// It is much cheaper than a scan, but misses new processes.
func (t *Tree) liveMembers() (members []member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range t.known {
		if s, err := ReadStat(id.PID); err == nil && s.ID == id && !s.Exited {
			members = append(members, member{Stat: s})
		}
	}
	return members
}

// signal sends each signal to every member, and returns the members' state before the signals.
// Where possible it signals a whole process group, which also reaches a child that is being forked.
func (t *Tree) signal(signals ...syscall.Signal) ([]member, error) {
	members, err := t.scan()
	for _, signal := range signals {
		order := slices.All(members)
		if signal == syscall.SIGCONT { // children first: su stops itself again if its child is stopped
			order = slices.Backward(members)
		}
		signalledGroups := map[int]bool{}
		for _, m := range order {
			// Signal only the process if its group may have outsiders, is this process's group, or has
			// an id that kill(2) would treat specially.
			if !m.wholeGroup || m.Group <= 1 || m.Group == syscall.Getpgrp() {
				m.Signal(signal)
			} else if !signalledGroups[m.Group] {
				signalledGroups[m.Group] = true
				_ = syscall.Kill(-m.Group, signal) // callers check whether the processes have stopped or exited
			}
		}
	}
	return members, err
}
