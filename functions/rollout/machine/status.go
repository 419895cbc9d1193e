package machine

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"muster/internal/agentconfig"
	"muster/wire"
)

// Tally is the summary of the hives (managed hosts) of a rollout, a staged change to their agents
// (workloads), as of the last reconcile pass. It is stored in the rollout's record, so that a
// status request does not have to read the hives.
type Tally struct {
	wire.RolloutCounts
	Seen       bool               `json:"seen,omitzero"`        // at least one pass has been saved
	Due        bool               `json:"due,omitzero"`         // a change or rollback of some hive is pending
	WaitingFor string             `json:"waiting_for,omitzero"` // what the rollout waits for, in words
	Worst      []wire.RolloutHive `json:"worst,omitempty"`      // the first few hives with a problem, failed hives first

	// Said maps the names of a few unhealthy hives to the last error that each reported. It is kept
	// across passes, because a hive whose agent is in a crash loop reports no error most of the
	// time.
	Said map[string]string `json:"said,omitempty"`
}

// equal compares two tallies, to decide whether the record must be saved. It ignores Due, which
// changes only when a hive's progress does, and that causes a save anyway.
func (t *Tally) equal(o Tally) bool {
	return t.RolloutCounts == o.RolloutCounts && t.Seen == o.Seen && t.WaitingFor == o.WaitingFor && slices.Equal(t.Worst, o.Worst) &&
		maps.Equal(t.Said, o.Said)
}

// clearFailures sets the Failed count to 0 and removes the failed hives, which come first, from
// Worst. The next pass classifies those hives again.
func (t *Tally) clearFailures() {
	t.Worst, t.Failed = t.Worst[max(min(t.Failed, len(t.Worst)), 0):], 0
}

// maxWorst is the maximum number of hives that a status lists.
const maxWorst = 20

// summarize computes the Tally of the reconcile pass l. Each hive is in at most one of the
// categories skipped ("left_alone"), failed, done, out of sync ("off") and silent (no recent
// report). Hives that were fully rolled back are also counted in Back.
func (l *Pass) summarize(waitingFor string) Tally {
	t := Tally{Seen: true, WaitingFor: waitingFor, Said: l.lastErrors()}
	var failed, outOfSync, silent, skipped []wire.RolloutHive
	for i := range l.Hives {
		h, s := &l.Hives[i], l.observation(i) // the hive's stored progress, and what this pass observed
		add := func(count *int, list *[]wire.RolloutHive, category string) {
			if *count++; len(*list) < maxWorst {
				*list = append(*list, wire.RolloutHive{Hive: h.Name, Why: category, Error: l.describeProblem(h, s, t.Said[h.Name])})
			}
		}
		switch {
		case h.Left != "" || h.Partial: // skipped entirely (Left is the reason), or partly in a rollback
			add(&t.LeftAlone, &skipped, "left_alone")
		case h.Failed:
			add(&t.Failed, &failed, "failed")
		case h.healthyWithChange() && s.Has: // s.Has: the hive's desired state still contains the change
			t.Done++
		case s.Condition == OutOfSync:
			add(&t.Off, &outOfSync, "off")
		case s.Condition == Silent:
			add(&t.Silent, &silent, "silent")
		}
		if h.Phase == RolledBack && h.Left == "" && !h.Partial {
			t.Back++
		}
		t.Due = t.Due || h.writePending()
	}
	t.Worst = slices.Concat(failed, outOfSync, silent, skipped)
	t.Worst = t.Worst[:min(len(t.Worst), maxWorst)]
	return t
}

// lastErrors computes [Tally.Said]. It covers hives that are unhealthy after this rollout's change
// or an earlier rollout's (Inherited) and count against the limit on unhealthy hives (usesBudget).
// It also keeps the entries of hives that have failed.
func (l *Pass) lastErrors() map[string]string {
	errs := map[string]string{}
	for i := 0; i < len(l.Hives) && len(errs) < maxWorst; i++ {
		h, s := &l.Hives[i], l.observation(i)
		switch unhealthy := (h.Phase == Changed || h.Inherited) && h.usesBudget(); {
		case unhealthy && s.Condition == OutOfSync && s.Error != "":
			errs[h.Name] = s.problem()
		case (unhealthy || h.Failed) && l.Tally.Said[h.Name] != "":
			errs[h.Name] = l.Tally.Said[h.Name]
		}
	}
	return errs
}

// describeProblem returns the error text for a hive in the status. s is the pass's observation of
// the hive, and lastError is its entry in [Tally.Said]. The cause of a failure stays visible after
// the hive has recovered or been rolled back.
func (l *Pass) describeProblem(h *Hive, s Observation, lastError string) string {
	switch {
	case h.Partial:
		return "rolled back, except for agents that were changed after the rollout"
	case h.Failed && s.Condition == InSync, h.Failed && h.Phase != Changed && !h.Inherited:
		lastError = cmp.Or(lastError, "no report shows that the hive stayed in sync for "+l.Plan.HealthyFor.String())
	}
	return cmp.Or(h.skipMessage(), lastError, s.problem())
}

// skipMessage explains why the hive is skipped. It returns "" if the hive is not skipped.
func (h *Hive) skipMessage() string {
	switch {
	case h.Left == Unsupported:
		return "upgrade this hive: the config needs " + agentconfig.Describe(strings.Split(h.Needs, ","))
	case h.Left == Touched && h.IsSuperseded(): // Touched: another writer changed the agents
		return "a later rollout has taken over these agents"
	}
	return skipMessages[h.Left]
}

// Status returns the reply to a status request for the rollout with the given name.
func (r *Record) Status(name string) wire.RolloutStatus {
	s := wire.RolloutStatus{
		Rollout: name, By: r.By, State: r.State, Step: r.Step + 1, Hives: r.Hives, RolloutCounts: r.Tally.RolloutCounts,
		WaitingFor: r.Tally.WaitingFor, Message: r.fullMessage(), RollbackFailure: r.RollbackFailure,
		Automatic: r.Automatic, Worst: append([]wire.RolloutHive{}, r.Tally.Worst...),
	}
	if r.RollbackFailure != "" {
		s.WaitingFor = "rollback, cancel or a new rollout"
	} else if !r.Moving() && !r.Ended() { // paused, or halted by a failure
		s.WaitingFor = "resume, rollback or cancel"
	}
	return s
}
