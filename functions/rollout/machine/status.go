package machine

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"muster/internal/agentconfig"
	"muster/wire"
)

// Tally is the summary of a rollout's hives as of the last reconcile pass. It is stored in the
// rollout's record, so that a status request does not have to read the hives.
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

// summarize computes the Tally of the pass. Each hive is in at most one of the categories skipped
// ("left_alone"), failed, done, out of sync ("off") and silent. Hives that were fully rolled back
// are also counted in Back.
func (p *Pass) summarize(waitingFor string) Tally {
	t := Tally{Seen: true, WaitingFor: waitingFor, Said: p.lastErrors()}
	var failed, outOfSync, silent, skipped []wire.RolloutHive
	for i := range p.Hives {
		h, obs := &p.Hives[i], p.observation(i)
		add := func(count *int, list *[]wire.RolloutHive, category string) {
			if *count++; len(*list) < maxWorst {
				*list = append(*list, wire.RolloutHive{Hive: h.Name, Why: category, Error: p.describeProblem(h, obs, t.Said[h.Name])})
			}
		}
		switch {
		case h.Left != "" || h.Partial: // skipped entirely, or partly in a rollback
			add(&t.LeftAlone, &skipped, "left_alone")
		case h.Failed:
			add(&t.Failed, &failed, "failed")
		case h.healthyWithChange() && obs.Has:
			t.Done++
		case obs.Condition == OutOfSync:
			add(&t.Off, &outOfSync, "off")
		case obs.Condition == Silent:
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

// lastErrors computes [Tally.Said]. It covers hives that are unhealthy after this rollout's change or an
// earlier rollout's, and use the failure budget. It also keeps the entries of hives that have failed.
func (p *Pass) lastErrors() map[string]string {
	errs := map[string]string{}
	for i := 0; i < len(p.Hives) && len(errs) < maxWorst; i++ {
		h, obs := &p.Hives[i], p.observation(i)
		switch unhealthy := (h.Phase == Changed || h.Inherited) && h.usesBudget(); {
		case unhealthy && obs.Condition == OutOfSync && obs.Error != "":
			errs[h.Name] = obs.problem()
		case (unhealthy || h.Failed) && p.Tally.Said[h.Name] != "":
			errs[h.Name] = p.Tally.Said[h.Name]
		}
	}
	return errs
}

// describeProblem returns the error text for a hive in the status. obs is the pass's observation of
// the hive, and lastError is its entry in [Tally.Said]. The cause of a failure stays visible after
// the hive has recovered or been rolled back.
func (p *Pass) describeProblem(h *Hive, obs Observation, lastError string) string {
	switch {
	case h.Partial:
		return "rolled back, except for agents that were changed after the rollout"
	case h.Failed && obs.Condition == InSync, h.Failed && h.Phase != Changed && !h.Inherited:
		lastError = cmp.Or(lastError, "no report shows that the hive stayed in sync for "+p.Plan.HealthyFor.String())
	}
	return cmp.Or(h.skipMessage(), lastError, obs.problem())
}

// skipMessage explains why the hive is skipped. It returns "" if the hive is not skipped.
func (h *Hive) skipMessage() string {
	switch {
	case h.Left == Unsupported:
		return "upgrade this hive: the config needs " + agentconfig.Describe(strings.Split(h.Needs, ","))
	case h.Left == Touched && h.IsSuperseded():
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
