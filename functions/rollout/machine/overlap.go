package machine

import (
	"slices"
	"strings"

	"muster/wire"
)

// This file handles successive rollouts that change the same agents on the same hives. A rollout
// inherits the hives that earlier rollouts left unhealthy: it changes them first, and they count against
// its failure budget. A later rollout also supersedes an earlier one on each hive that the later one has
// reached, so that resuming or rolling back the earlier one does not overwrite the later change.

// findHive returns the named hive from a list that is sorted by name, or nil if it is absent.
func findHive(hives []Hive, name string) *Hive {
	if i, ok := slices.BinarySearchFunc(hives, name, func(h Hive, name string) int { return strings.Compare(h.Name, name) }); ok {
		return &hives[i]
	}
	return nil
}

// Inherit sets Inherited on the hives named in unhealthy, which earlier rollouts left unhealthy. It
// omits a hive that this rollout has already selected or changed, unless that hive is now skipped.
// The next reconcile pass clears the mark on hives that have recovered.
//
// A hive that holds a [Hive.Slot] is listed twice, which older replicas treat like once.
func Inherit(hives []Hive, unhealthy []string) {
	seen := map[string]bool{}
	for _, name := range unhealthy {
		if h := findHive(hives, name); h != nil && (h.Left != "" || h.Phase == Waiting || h.Phase == AlreadyChanged) {
			h.Inherited, h.Slot = true, h.Slot || seen[name]
		}
		seen[name] = true
	}
}

// maxListedUnhealthy limits a stored list of unhealthy hives, so that it fits into one NATS message
// even with the longest names.
const maxListedUnhealthy = 10_000

// LeftUnhealthy updates listed, the stored names of the hives on which earlier rollouts left an
// agent unhealthy, with the outcome of r, which has stopped. It drops hives that are healthy or
// removed, and adds hives that count against the failure budget because of r. If the result is
// longer than maxListedUnhealthy, the oldest entries are dropped.
func (r *Record) LeftUnhealthy(listed []string, hives []Hive) []string {
	entries := map[string]int{}
	next := slices.DeleteFunc(slices.Clone(listed), func(name string) bool {
		h := findHive(hives, name)
		entries[name]++
		return h != nil && r.Tally.Seen && (h.Left == Removed || h.Left == "" && !h.Unwell && !h.Inherited && !h.writePending())
	})
	for i := range hives {
		h := &hives[i]
		if h.usesBudget() && entries[h.Name] == 0 {
			next = append(next, h.Name)
		}
		if h.usesBudget() && h.Slot && entries[h.Name] < 2 {
			next = append(next, h.Name)
		}
	}
	return next[max(len(next)-maxListedUnhealthy, 0):]
}

// MarkSuperseded adds to [Hive.Superseded] the agents that r shares with the rollout other, on each
// hive that other reached after r did. hives belongs to r, and theirs to other. The result reports
// whether any agent was marked. Declaration revisions determine which rollout came later on a hive.
// A rollout that was rolled back supersedes nothing.
func (r *Record) MarkSuperseded(hives []Hive, other *Record, theirs []Hive) (marked bool) {
	if other.State == wire.RolloutReturned {
		return false
	}
	names := r.Plan.agentNames()
	for i := range theirs {
		h := findHive(hives, theirs[i].Name)
		if h == nil || !theirs[i].supersedes(h) {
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

// supersedes compares the progress of two rollouts on the same hive. It reports whether the rollout
// of h reached that hive after the rollout of earlier did.
func (h *Hive) supersedes(earlier *Hive) bool {
	switch {
	case h.Phase == AlreadyChanged: // h's rollout wrote nothing, but found its agents healthy as of revision At
		return h.Left == "" && !h.Unwell && earlier.Made != 0 && h.At >= earlier.Made
	case h.Phase != Changed && h.Phase != SelectedForRollback: // h's change is not in the declaration
		return false
	case earlier.Made != 0:
		return h.Made > earlier.Made
	}
	// The earlier rollout never wrote to the hive, so compare with the last revision that it read.
	// If that revision is h's own write, h came later if the write made the earlier rollout skip
	// the hive.
	return h.Made > earlier.At || h.Made == earlier.At && earlier.Left == Touched
}

// Supersede ends the halted rollout if later rollouts have taken over every hive that it has
// changed and not skipped. A hive on which it could still roll back some agents must also have been
// in sync for the duration Plan.HealthyFor.
//
// marked holds the hives that [Record.MarkSuperseded] has marked, keyed by index into p.Hives. by
// holds the names of the later rollouts.
func (p *Pass) Supersede(marked map[int]Hive, by []string) {
	if p.State != wire.RolloutHalted || len(by) == 0 {
		return
	}
	for i, h := range p.Hives {
		m, takenOver := marked[i]
		obs := p.Sights[i]
		recovered := obs.Condition == InSync && (obs.For == UnknownDuration || obs.For >= p.Plan.HealthyFor)
		if h.Phase == Changed && (!takenOver && h.Left == "" || takenOver && !recovered && len(p.Plan.Revertible(&m)) > 0) {
			return
		}
	}
	p.end(wire.RolloutSuperseded, "superseded by "+strings.Join(by, ", "))
}

// IsSuperseded reports whether a later rollout has taken over some of the hive's agents.
func (h *Hive) IsSuperseded() bool { return h.Superseded != agentSet{} }

// Reopen restarts the rollback of a rollout that is already rolled back, for the hives that the
// previous rollback skipped (phase Stuck) because they were superseded. It returns false if there
// are none.
func (r *Record) Reopen(hives []Hive) (reopened bool) {
	for i := range hives {
		if h := &hives[i]; h.Phase == Stuck && h.IsSuperseded() {
			h.Phase, reopened = Changed, true
		}
	}
	if reopened {
		// Renew makes the next pass restart every hive's progress deadline.
		r.State, r.Renew, r.Message, r.Tally.WaitingFor = wire.RolloutReturning, true, "", awaitingFirstPass
		r.Automatic = false
	}
	return reopened
}

// Yield makes a rollout that is being resumed or rolled back skip its superseded hives. A rollback
// skips only those that have no agent left to roll back. For a resume, Yield returns false if every
// hive is superseded. For a rollback, it returns false if it skipped a hive and no other hive is
// left to roll back.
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
		case h.Phase == Waiting || h.Phase == AlreadyChanged || h.Phase == RolledBack || h.Phase == Stuck: // nothing to roll back
		case superseded && h.Phase != Selected && len(r.Plan.Revertible(h)) == 0:
			h.Phase, h.Left, yielded = Stuck, Touched, true
		default:
			workLeft = true
		}
	}
	return workLeft || r.State == wire.RolloutReturning && !yielded
}
