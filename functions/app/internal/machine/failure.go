package machine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"muster/internal/fleet"
	"muster/wire"
)

// This file describes a version that has failed, and the way out.

// describeFailure describes a candidate that has failed or was withdrawn. rollout is the status of the
// app's current rollout, if it has one.
func (p *pass) describeFailure(rollout wire.RolloutStatus) string {
	c := p.Candidate
	text := fmt.Sprintf("version %d failed: %s", c.Number, c.Failure)
	advice := p.advise()
	switch gap := p.rollbackGap(); {
	case c.Withdrawn:
		return fmt.Sprintf("version %d was withdrawn", c.Number)
	case p.describeFailedRelease() != "":
		return p.describeFailedRelease()
	case !c.RollBack:
		return strings.TrimSuffix(text+"; "+rollout.RollbackFailure, "; ") + advice
	case !c.RolledBack || p.isCatchingUp():
		return text
	case gap != "":
		return text + "; the rollback has failed: " + gap + advice
	case p.Good != nil:
		return text + fmt.Sprintf("; rolled back to version %d", p.Good.Number) + p.adviseOnHost()
	}
	return text + "; rolled back, and no version was good before"
}

// advise returns the way out of a failure that no rollback has ended, as a suffix for a message.
func (p *pass) advise() string {
	c, advice := p.Candidate, ". Apply a fix"
	failsWithoutCandidate := func(h *Hive) bool { return h.isFailing() && !p.candidate.isOn(h) }
	switch h := p.needingRepair(); {
	case h != nil:
		return fmt.Sprintf(". First repair the declaration of %s; muster declare history %[1]s shows its last valid revision", h.Name)
	case p.Good != nil && (c.RollbackFailed || c.RolledBack) && secretsDiffer(p.Good.Config, c.Config):
		advice = fmt.Sprintf(". If version %d's secrets are revoked, run muster app restart %s; otherwise apply a fix", p.Good.Number, p.Name)
	case !c.RollBack && !c.RollbackFailed, !c.RollBack && !slices.ContainsFunc(p.selected, failsWithoutCandidate):
		advice += ", or run muster app rollback " + p.Name
	}
	return advice + p.adviseOnHost()
}

// needingRepair returns a hive that no rollout can change until its declaration is repaired, and that
// does not serve or is among the candidate's failures. It returns nil if there is none.
func (p *pass) needingRepair() *Hive {
	for _, h := range p.selected {
		if h.Unreadable && (!h.serves() || slices.ContainsFunc(p.Candidate.Failures, func(f wire.RolloutHive) bool { return f.Hive == h.Name })) {
			return h
		}
	}
	return nil
}

// adviseOnHost says how to go on without the hive on which the candidate has failed, if that hive is
// still broken while another serves. It would hold the failure budget of every later version.
func (p *pass) adviseOnHost() string {
	c := p.Candidate
	i := slices.IndexFunc(p.selected, func(h *Hive) bool { return len(c.Failures) > 0 && h.Name == c.Failures[0].Hive && h.State == wire.Up })
	if i < 0 || p.selected[i].serves() || !slices.ContainsFunc(p.selected, (*Hive).serves) ||
		p.selected[i].Sync != fleet.Silent && !c.Serves && !p.runsGood(p.selected[i]) {
		return ""
	}
	return fmt.Sprintf(". If the fault is %s's own, first repair it, or take it out: muster declare set %[1]s %s --state offline", p.selected[i].Name, p.Name)
}

// rollbackGap returns why the app cannot be called rolled back, or "". The good version must serve on a
// hive, no hive that reports may be left with a newer one, and those that have failed must have recovered.
func (p *pass) rollbackGap() string {
	if h := p.needingRepair(); h != nil {
		return "what " + h.Name + " runs is unknown"
	}
	failures := slices.Concat(p.Candidate.Failures, p.CatchUpFailures)
	for _, h := range p.selected {
		if h.State == wire.Up && h.Sync != fleet.Silent && !h.Edited && h.Version > p.Good.number() {
			return fmt.Sprintf("%s still has version %d", h.Name, h.Version)
		} else if h.State == wire.Up && !h.Edited && h.Version == 0 {
			return "what " + h.Name + " ran before is unknown"
		}
	}
	if p.Good == nil {
		return ""
	}
	if slices.ContainsFunc(p.selected, p.servesGood) {
		for _, h := range p.selected {
			if p.runsGood(h) && !h.serves() && slices.ContainsFunc(failures, func(f wire.RolloutHive) bool { return f.Hive == h.Name && f.Why == "failed" }) {
				return fmt.Sprintf("%s has not recovered (%s)", h.Name, cmp.Or(h.Error, "no report shows it up"))
			}
		}
		return ""
	}
	gap := fmt.Sprintf("version %d serves on no hive", p.Good.Number)
	if i := slices.IndexFunc(p.selected, func(h *Hive) bool { return p.runsGood(h) && h.Error != "" }); i >= 0 {
		gap += fmt.Sprintf(" (%s: %s)", p.selected[i].Name, p.selected[i].Error)
	}
	return gap
}
