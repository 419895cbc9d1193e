package machine

import (
	"slices"
	"strings"

	"muster/wire"
)

// This file relates a rollout to other rollouts of the same agents: the unhealthy hives that it
// inherits and leaves behind, and the hives on which a later one supersedes it.

// find returns the hive of that name in a sorted list, or nil.
func find(hives []Hive, name string) *Hive {
	if i, ok := slices.BinarySearchFunc(hives, name, func(h Hive, name string) int { return strings.Compare(h.Name, name) }); ok {
		return &hives[i]
	}
	return nil
}

// Inherit marks the hives that earlier rollouts left unhealthy. The next observation clears the mark
// of those that have recovered.
func Inherit(hives []Hive, unhealthy []string) {
	for _, name := range unhealthy {
		if h := find(hives, name); h != nil && (h.Left != "" || h.Phase == Waiting || h.Phase == Already) {
			h.Inherited = true
		}
	}
}

// maxUnhealthy keeps a list of unhealthy hives with the longest names within one NATS message.
const maxUnhealthy = 10_000

// LeftUnhealthy updates an agent's list of unhealthy hives with the outcome of a rollout that has
// stopped. It adds changed hives that use the failure budget, and drops hives that are healthy. Past
// maxUnhealthy the oldest entries go.
func (r *Record) LeftUnhealthy(listed []string, hives []Hive) []string {
	known := map[string]bool{}
	next := slices.DeleteFunc(slices.Clone(listed), func(name string) bool {
		h := find(hives, name)
		known[name] = true
		return h != nil && r.Tally.Seen && (h.Left == Removed || h.Left == "" && !h.Unwell && !h.Inherited && !h.due())
	})
	for i := range hives {
		if h := &hives[i]; h.Counts && h.Left == "" && (h.Unwell || h.due()) && !known[h.Name] {
			next = append(next, h.Name)
		}
	}
	return next[max(len(next)-maxUnhealthy, 0):]
}

// MarkSuperseded adds to [Hive.Superseded] the agents that another rollout has taken over since, and
// reports whether there are any. The order of two rollouts on a hive follows from the hive's revisions.
// A rollout that was rolled back supersedes nothing.
func (r *Record) MarkSuperseded(hives []Hive, other *Record, theirs []Hive) (marked bool) {
	if other.State == wire.RolloutReturned {
		return false
	}
	names := r.Plan.names()
	for i := range theirs {
		h := find(hives, theirs[i].Name)
		if h == nil || !theirs[i].follows(h) {
			continue
		}
		for n, name := range names {
			if other.Plan.Agents[name] != nil {
				h.Superseded.add(n)
				marked = true
			}
		}
	}
	return marked
}

// follows reports whether h's rollout took the hive over after the rollout of earlier.
func (h *Hive) follows(earlier *Hive) bool {
	switch {
	case h.Phase == Already: // it wrote nothing, but confirmed the health of its agents as of At
		return h.Left == "" && !h.Unwell && earlier.Made != 0 && h.At >= earlier.Made
	case h.Phase != Changed && h.Phase != Recalled:
		return false
	case earlier.Made != 0:
		return h.Made > earlier.Made
	}
	return h.Made > earlier.At || h.Made == earlier.At && earlier.Left == Touched
}

// Supersede ends a halted rollout if later ones have taken over every hive that still has its change.
// A hive on which they took over only some agents must also be in sync. by names them, and marked holds
// the hives, by index, that [Record.MarkSuperseded] has marked.
func (l *Look) Supersede(marked map[int]Hive, by []string) {
	if l.State != wire.RolloutHalted || len(by) == 0 {
		return
	}
	for i, h := range l.Hives {
		m, taken := marked[i]
		s := l.Sights[i]
		recovered := s.Condition == InSync && (s.For == Untold || s.For >= l.Plan.HealthyFor)
		if h.Phase == Changed && (!taken && h.Left == "" || taken && !recovered && len(l.Plan.Revertible(&m)) > 0) {
			return
		}
	}
	l.end(wire.RolloutSuperseded, "superseded by "+strings.Join(by, ", "))
}

// IsSuperseded reports whether a later rollout has taken over some of the hive's agents.
func (h *Hive) IsSuperseded() bool { return h.Superseded != agentSet{} }

// Reopen prepares another rollback of a returned rollout, for the hives that the last one skipped
// because they were superseded. It returns false if there are none.
func (r *Record) Reopen(hives []Hive) (reopened bool) {
	for i := range hives {
		if h := &hives[i]; h.Phase == Stuck && h.IsSuperseded() {
			h.Phase, reopened = Changed, true
		}
	}
	if reopened {
		r.State, r.Renew, r.Message, r.Tally.WaitingFor = wire.RolloutReturning, true, "", firstLook
	}
	return reopened
}

// Yield leaves superseded hives alone in a rollout that is resumed or rolled back. It returns false if
// later rollouts have taken over everything that it would change.
func (r *Record) Yield(hives []Hive) (workLeft bool) {
	yielded := false
	for i := range hives {
		h := &hives[i]
		switch superseded := h.IsSuperseded(); {
		case r.State != wire.RolloutReturning:
			workLeft = workLeft || !superseded
			if superseded && h.Left == "" {
				h.Left = Touched
			}
		case h.Phase == Waiting || h.Phase == Already || h.Phase == Back || h.Phase == Stuck:
		case superseded && h.Phase != Placed && len(r.Plan.Revertible(h)) == 0:
			h.Phase, h.Left, yielded = Stuck, Touched, true
		default:
			workLeft = true
		}
	}
	return workLeft || r.State == wire.RolloutReturning && !yielded
}
