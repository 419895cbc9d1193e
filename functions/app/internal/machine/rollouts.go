package machine

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"muster/internal/fleet"
	"muster/wire"
)

// This file holds the steps of a decision that start, follow and end the app's rollouts.

const (
	// declareWait is how long a rollout waits for the selected hives that need one to get the agent's entry.
	declareWait = 30 * time.Second
	// maxListed is the number of hives above which a start request is too large to name them all.
	maxListed   = 2000
	maxFailures = 5
)

func (p *pass) request(op, name string) {
	p.decision.Rollouts = append(p.decision.Rollouts, RolloutRequest{Op: op, Name: name})
}

func hasEnded(state wire.RolloutStage) bool {
	return slices.Contains([]wire.RolloutStage{wire.RolloutDone, wire.RolloutReturned, wire.RolloutCancelled, wire.RolloutSuperseded}, state)
}

// endRetired cancels and removes the retired rollouts. It keeps the name of one that does not exist
// until a delayed request can no longer start it.
func (p *pass) endRetired() {
	p.Retired = slices.DeleteFunc(p.Retired, func(r Retired) bool {
		status, exists := p.Observation.Rollouts[r.Name]
		if exists && hasEnded(status.State) {
			p.request("remove", r.Name)
		} else if exists {
			p.request("cancel", r.Name)
		}
		return !exists && p.Now.Sub(r.At).Abs() >= settleTime
	})
}

// beginRollout names the next rollout, if one is needed.
func (p *pass) beginRollout() {
	switch c := p.Candidate; {
	case p.Removed || p.Rollout != nil:
	case c != nil && c.RollBack && !c.RolledBack: // it has no rollout to roll back
		p.endRollBack()
	case c != nil && c.Withdrawn:
		p.Candidate = nil
	case c.isLive():
		if !c.NeedsRelease && !p.awaitsEntries() && !p.awaitsReports() && p.targets(false) != nil {
			p.nameRollout(false)
		}
	case (c == nil || c.RolledBack) && p.isCatchUpDue():
		p.nameRollout(true)
	}
}

// awaitsEntries reports whether the candidate's rollout should wait for hives to get the agent's entry.
func (p *pass) awaitsEntries() bool {
	return p.Now.Sub(p.ChangedAt) < declareWait && slices.ContainsFunc(p.selected, func(h *Hive) bool {
		return h.mustAdopt() || p.Good == nil && h.isOpen() && (h.State == "" || h.Unselected)
	})
}

// reportWait covers a hive's reconnect and the retry of the report that it was writing.
const reportWait = 10 * time.Second

// awaitsReports reports whether the candidate's rollout should wait for silent hives before it stops an
// instance. A restore forgets which hives a rollout had stopped, and only their reports show it.
func (p *pass) awaitsReports() bool {
	reports := func(h *Hive) bool { return h.Sync != fleet.Silent }
	isDown := slices.ContainsFunc(p.selected, reports) && !slices.ContainsFunc(p.selected, (*Hive).serves)
	return p.LatestRestore != "" && p.Now.Sub(p.ChangedAt) < reportWait && !isDown &&
		slices.ContainsFunc(p.selected, func(h *Hive) bool { return h.State == wire.Up && !reports(h) })
}

func (p *pass) nameRollout(catchUp bool) {
	name := fmt.Sprintf("app-%s-v%d", p.Name, p.Versions)
	if p.Named++; p.Named > 1 {
		name += fmt.Sprint("-", p.Named)
	}
	p.Rollout = &Rollout{Name: name, CatchUp: catchUp}
}

var rolloutSuffix = regexp.MustCompile(`^-v\d+(-\d+)?$`)

// targets returns the hives of the candidate's rollout, or of a catch-up. It returns nil if none of
// them would run the version, because the rollout could then prove nothing.
func (p *pass) targets(catchUp bool) (hives []*Hive) {
	if catchUp {
		return p.catchUpTargets()
	}
	anyUp := false
	for _, h := range p.selected {
		included := h.isOpen() && h.State != "" && p.candidate.missing(h) == nil
		if p.Good == nil { // the first rollout sets the state, so it leaves out one that was set by hand
			included = included && (h.State == wire.Up || h.Stopped)
		} else {
			included = included && !h.Stopped
		}
		if included {
			hives, anyUp = append(hives, h), anyUp || h.State == wire.Up || h.Stopped
		}
	}
	if !anyUp {
		return nil
	}
	return hives
}

// start requests the current rollout, or gives it up if it is no longer needed.
func (p *pass) start() {
	hives := p.targets(p.Rollout.CatchUp)
	if hives == nil || !p.Rollout.CatchUp && !p.Candidate.isLive() {
		p.retireRollout(p.Now)
		return
	}
	if slices.ContainsFunc(p.decision.Rollouts, func(r RolloutRequest) bool { return r.Op == "cancel" }) {
		return // a retired rollout may still be active on the same hives
	}
	start, agent := startOf(p.Policy), wire.Agent{}
	switch {
	case p.Rollout.CatchUp:
		if agent.Config = p.Good.Config; p.Candidate != nil { // it completes a rollback, which is not itself rolled back
			start.OnFailure = wire.OnFailureHalt
		}
	case p.Good == nil:
		agent = wire.Agent{State: wire.Up, Config: p.Candidate.Config}
	default:
		agent.Config = p.Candidate.Config
	}
	start.Agents = map[string]*wire.Agent{p.Name: &agent}
	var others []string
	for _, h := range p.selected {
		if len(hives) > 0 && hives[0] == h {
			start.Hives, hives = append(start.Hives, h.Name), hives[1:]
		} else if h.Unreadable { // the rollout skips it, but counts its slot if an earlier one has broken it
			start.Hives = append(start.Hives, h.Name)
		} else if h.Revision != 0 {
			others = append(others, h.Name)
		}
	}
	for i := range p.Hives {
		if h := &p.Hives[i]; h.Revision != 0 && p.Select.Matches(h.Labels) && !p.isSelected(h) {
			others = append(others, h.Name)
		}
	}
	if len(start.Hives) > max(maxListed, len(others)) {
		start.Hives, start.Select, start.Exclude = nil, p.Select, others
	}
	p.decision.Rollouts = append(p.decision.Rollouts, RolloutRequest{"start", p.Rollout.Name, &start})
}

// followRollout advances the record with the state of the current rollout.
func (p *pass) followRollout() {
	if p.Rollout == nil {
		return
	}
	switch status, exists := p.Observation.Rollouts[p.Rollout.Name]; {
	case !p.Rollout.Reserved && exists: // another user's, or left by an earlier app of this name
		p.nameRollout(p.Rollout.CatchUp)
	case !p.Rollout.Reserved:
		p.Rollout.Reserved = true
		p.retire(p.Last, p.Now)
		p.Last = ""
	case !exists && !p.Rollout.Started:
		p.start()
	case !exists:
		if !p.Rollout.CatchUp {
			p.fail(wire.RolloutStatus{Message: "its rollout was removed"})
		}
		p.Rollout = nil
	case !p.Rollout.Started:
		p.Rollout.Started = true
	case p.Rollout.CatchUp:
		p.followCatchUp(status)
	default:
		p.followCandidate(status)
	}
}

func (p *pass) followCandidate(status wire.RolloutStatus) {
	c := p.Candidate
	switch status.State {
	case wire.RolloutReturning, wire.RolloutReturned:
		p.fail(status)
		if c.RollBack, p.Rollout.Returning = true, true; status.State == wire.RolloutReturned {
			p.Last, p.Rollout = p.Rollout.Name, nil
			p.endRollBack()
		} else if p.awaitsSuperseded() {
			p.retireRollout(p.Now)
			p.endRollBack()
		} else if c.Withdrawn && status.Automatic {
			p.request("return", p.Rollout.Name)
		}
		return
	case wire.RolloutRunning, wire.RolloutPaused:
		if !c.RollBack && c.Failure != "" {
			c.Failure, c.Failures = "", nil
			p.record(p.Now, "", "rollout of version %d resumed", c.Number)
		}
	case wire.RolloutHalted, wire.RolloutCancelled, wire.RolloutSuperseded:
		c.RollbackFailed = c.RollbackFailed || status.RollbackFailure != ""
		if p.fail(status); p.Rollout.Returning { // the rollback has halted, or an operator has cancelled it
			c.RollBack, c.Withdrawn, p.Rollout.Returning = false, false, false
			c.Failure = cmp.Or(c.Failure, causeOf(status), "it was withdrawn")
			p.record(p.Now, "", "rollback of version %d did not complete", c.Number)
		}
	case wire.RolloutDone:
		p.finish(status)
	}
	if p.Rollout != nil && c.RollBack {
		p.request("return", p.Rollout.Name)
	}
}

// failuresOf returns the hives that have failed a rollout. Its other hives with problems may never have
// had its change, so they are listed only if none has failed.
func failuresOf(status wire.RolloutStatus) []wire.RolloutHive {
	return status.Worst[:min(len(status.Worst), cmp.Or(status.Failed, maxFailures), maxFailures)]
}

// causeOf returns a rollout's message without what it says about a halted rollback.
func causeOf(status wire.RolloutStatus) string {
	return strings.TrimSuffix(strings.TrimSuffix(status.Message, status.RollbackFailure), "; ")
}

// awaitsSuperseded reports whether a rollback is waiting for a hive that it has reverted to a broken,
// superseded version. That hive would halt it, whereas a catch-up repairs the hive and does the rest.
func (p *pass) awaitsSuperseded() bool {
	keepsCandidate := func(h Hive) bool { return p.candidate.isOn(&h) && !h.Edited && !h.Stopped }
	return (p.Good != nil || !slices.ContainsFunc(p.Hives, keepsCandidate)) && slices.ContainsFunc(p.selected, func(h *Hive) bool {
		return h.State == wire.Up && !h.Edited && !p.good.isOn(h) && !p.candidate.isOn(h) && h.Error != "" && (!h.Up || h.Version == 0)
	})
}

// finish makes the candidate good if its rollout has ended with a healthy hive and no failed one.
func (p *pass) finish(status wire.RolloutStatus) {
	c := p.Candidate
	proven := status.Done > 0 && slices.ContainsFunc(p.Hives, func(h Hive) bool { return h.State == wire.Up && p.candidate.isOn(&h) })
	switch {
	case c.RollBack:
	case status.Failed == 0 && proven:
		p.promote()
		p.Last, p.Rollout = p.Rollout.Name, nil
		p.endConverging()
		p.Converging = true
		p.record(p.Now, "", "version %d is good", c.Number)
	case c.Failure == "":
		if status.Message = "no hive runs it"; status.Failed > 0 {
			status.Message = fmt.Sprintf("%d of %d hives failed", status.Failed, status.Hives)
		}
		p.fail(status)
		c.RollBack = p.Policy.OnFailure == wire.OnFailureRollback
	}
}

// fail records the first failure of the candidate. It also cancels a prune, which a later rollback must
// not set off.
func (a *App) fail(status wire.RolloutStatus, now time.Time) {
	if c := a.Candidate; c.Failure == "" && !c.Withdrawn {
		c.Failure, c.Failures = cmp.Or(causeOf(status), "its rollout was rolled back by hand"), failuresOf(status)
		a.Prune = false
		a.record(now, "", "version %d failed: %s", c.Number, c.Failure)
	}
}

func (p *pass) fail(status wire.RolloutStatus) { p.App.fail(status, p.Now) }

// endRollBack lets a catch-up bring the good version to the hives that the rollback has not, such as
// those of a superseded version.
func (p *pass) endRollBack() {
	p.Candidate.RolledBack, p.Reverting, p.CatchUpAt, p.CatchUpFailure = true, true, time.Time{}, ""
	if p.rollbackGap() == "" {
		p.record(p.Now, "", "version %d rolled back", p.Candidate.Number)
	} else {
		p.record(p.Now, "", "version %d abandoned", p.Candidate.Number)
	}
}

// Rejected updates the app with the error of a request that [Decide] has returned for it. It reports
// whether that has resolved the problem; otherwise the request is sent again.
func (a *App) Rejected(name string, r RolloutRequest, e *wire.Error, now time.Time) (resolved bool) {
	if a.Rollout == nil || a.Rollout.Name != r.Name {
		return e.Code == wire.RolloutNotFound || e.Code == wire.RolloutState // the next observation shows its state
	}
	other, _ := e.Details["rollout"].(string)
	field, _ := e.Details["field"].(string)
	suffix, hasPrefix := strings.CutPrefix(other, "app-"+name)
	switch {
	case e.Code == wire.RequestIDReused, r.Op == "start" && e.Code == wire.RolloutState && other == r.Name: // another replica has started it
	case e.Code == wire.RolloutState && other == r.Name: // later rollouts have taken over all its hives
		a.retireRollout(now)
	case e.Code == wire.RolloutState && hasPrefix && rolloutSuffix.MatchString(suffix): // started by a delayed request, or by hand
		a.retire(other, now)
	case !a.Rollout.CatchUp && e.Code == wire.InvalidRequest && strings.HasPrefix(field, "agents."):
		a.fail(wire.RolloutStatus{Message: e.Message}, now)
		a.Candidate.RollBack = a.Policy.OnFailure == wire.OnFailureRollback
		a.retireRollout(now)
	default:
		return false
	}
	return true
}
