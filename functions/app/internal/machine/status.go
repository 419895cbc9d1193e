package machine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"muster/internal/fleet"
	"muster/wire"
)

// maxAgents is the number of hives that a status or a plan names.
const maxAgents = 100

// hiveStates lists the states of a hive in the order in which a status shows them.
var hiveStates = []string{
	wire.AppHiveUnhealthy, wire.AppHiveSilent, wire.AppHiveUnsupported, wire.AppHivePending,
	wire.AppHiveUnselected, wire.AppHiveDrifted, wire.AppHiveDestroyed, wire.AppHiveHeldBack, wire.AppHiveDrained, wire.AppHiveHealthy,
}

// Status describes an app that exists.
func Status(a *App, o Observation) wire.AppStatus {
	p := newPass(a, o)
	s := wire.AppStatus{
		AppLine: wire.AppLine{App: o.Name, Version: a.Good.number(), Good: a.Good.number(), Hives: len(p.selected), Owner: a.Owner},
		Select:  a.Select, Rollout: a.Last, Counts: map[string]int{}, Changes: a.Changes, Removed: a.Removed,
	}
	if a.Candidate != nil {
		s.Version, s.Failures = a.Candidate.Number, a.Candidate.Failures
	}
	s.Schedule, s.NextRun = a.Schedule, a.NextTick
	for _, r := range a.Runs {
		s.Runs = append(s.Runs, r.AppRun)
	}
	for _, former := range a.Former {
		s.FormerSelects = append(s.FormerSelects, former)
	}
	if a.Rollout != nil && a.Rollout.Started {
		s.Rollout = a.Rollout.Name
	}
	byState, byVersion := map[string][]wire.AppAgent{}, map[int]int{}
	for i := range o.Hives {
		h := &o.Hives[i]
		state, detail := p.describeHive(h)
		if h.runs() {
			byVersion[h.Version]++
		}
		if h.serves() && (h.Stamped || p.Select.Matches(h.Labels)) {
			s.Serving++
		}
		if state == "" {
			continue
		}
		if s.Counts[state]++; len(byState[state]) < maxAgents {
			byState[state] = append(byState[state], wire.AppAgent{Hive: h.Name, State: state, Version: h.Version, Restarts: h.Restarts, LastExit: h.LastExit, Detail: detail})
		}
	}
	for _, state := range hiveStates {
		s.Agents = append(s.Agents, byState[state][:min(len(byState[state]), maxAgents-len(s.Agents))]...)
	}
	s.Healthy, s.Silent, s.Versions = s.Counts[wire.AppHiveHealthy], s.Counts[wire.AppHiveSilent], a.describeVersions(byVersion)
	if s.State, s.Message = p.describeApp(s.Counts, byState); s.State == wire.AppFailed && a.Candidate == nil {
		s.Failures = a.CatchUpFailures
	}
	if s.Down = s.Serving == 0 && p.shouldServe(); s.Down {
		s.Message = strings.TrimSuffix("no instance is serving; "+s.Message, "; ")
	}
	return s
}

// shouldServe reports whether the app has worked, and has an agent that should be up. It is false
// while a silent hive may be serving.
func (p *pass) shouldServe() bool {
	return p.Good != nil && !p.Removed && slices.ContainsFunc(p.selected, func(h *Hive) bool { return h.isFailing() }) &&
		!slices.ContainsFunc(p.Hives, func(h Hive) bool { return h.Sync == fleet.Silent && h.Up })
}

// describeHive returns the state "" for a hive that the app does not manage.
func (p *pass) describeHive(h *Hive) (state, detail string) {
	wanted := p.good
	if p.Candidate.isLive() || p.Good == nil {
		wanted = p.candidate
	}
	switch {
	case p.mustStop(h):
		return wire.AppHivePending, "about to be set offline"
	case p.Removed && h.isStopping() && h.Sync != fleet.Silent && h.DeclaredFor < wire.ReportStale: // an error may be from before
		return wire.AppHivePending, "stopping"
	case p.Removed && h.isStopping():
		return p.outOfSyncState(h), cmp.Or(h.Error, "its agent may still be running")
	case p.Removed && !p.blocksRemoval(h):
		return "", ""
	case !p.Select.Matches(h.Labels):
		return describeUnselected(h)
	case h.Drained && h.runs():
		return wire.AppHiveDrifted, "drained, but started or configured by hand"
	case h.Drained:
		return wire.AppHiveDrained, "muster hive drain " + h.Name + " --undo returns it"
	case p.isHeldBack(h) && h.isOpen():
		return wire.AppHiveHeldBack, p.describeLimit()
	case h.Held && !h.WasActive && h.runs() && len(p.slots) > p.MaxHives:
		return wire.AppHiveHeldBack, "a restore has declared it, but another hive runs the app"
	case h.Unreadable:
		return wire.AppHiveUnhealthy, "the hive's declaration cannot be read"
	case h.State == wire.Destroyed:
		return wire.AppHiveDestroyed, "to start it again: muster declare create " + h.Name + " " + p.Name + " --state up"
	case wanted.missing(h) != nil && (!wanted.isOn(h) || h.Stopped):
		return wire.AppHiveUnsupported, describeMissing(wanted.missing(h))
	case h.needsJoin() && p.good.missing(h) != nil: // it would start with the good version
		return wire.AppHiveUnsupported, describeMissing(p.good.missing(h))
	case p.mayRunUnseen(h):
		return wire.AppHiveSilent, "the hive has not reported since the restore, and gets the app when it does"
	case h.needsJoin() && p.Good == nil && !p.Candidate.isLive():
		return wire.AppHivePending, "no version is good yet"
	case h.needsJoin():
		return wire.AppHivePending, "not started yet"
	case h.ReportUnreadable:
		return wire.AppHiveUnhealthy, h.Error
	case h.Sync == fleet.Silent:
		return wire.AppHiveSilent, "the hive is not reporting, so what it runs is unknown"
	case p.isRestored(h) && p.mustCatchUp(h) && !p.Paused && h.serves():
		return wire.AppHivePending, "runs a version from before the restore"
	case h.Crashes >= wire.CrashLimit && h.State == wire.Up:
		return wire.AppHiveUnhealthy, fmt.Sprintf("crashed %d times in %.0f minutes: %s", h.Crashes, wire.CrashWindow.Minutes(), cmp.Or(h.Error, h.LastExit))
	case h.Sync != fleet.InSync:
		return p.outOfSyncState(h), cmp.Or(h.Error, "the hive has not applied its declaration")
	case h.GoneAddress != "" && h.State == wire.Up:
		return wire.AppHiveUnhealthy, h.GoneAddress + ". To look the service up again: muster app restart " + p.Name
	case h.State != wire.Up:
		return wire.AppHiveDrifted, "set " + string(h.State) + " by hand"
	case h.Edited:
		return wire.AppHiveDrifted, "its config was changed by hand"
	case (p.candidate.isOn(h) || p.good.isOn(h)) && h.InSyncFor < p.pace.HealthyFor: // an agent that keeps crashing is in sync at times
		return wire.AppHivePending, "in sync for less than " + p.pace.HealthyFor.String()
	case p.good.isOn(h), p.candidate.isOn(h) && !p.Candidate.RollBack:
		return wire.AppHiveHealthy, h.Notice
	case p.mustCatchUp(h) || p.Candidate != nil && !p.Candidate.RolledBack:
		return wire.AppHivePending, "has another version"
	}
	return wire.AppHiveDrifted, "set to another version by hand; muster app restart " + p.Name + " replaces it"
}

// outOfSyncState returns the state of a hive that is not in sync.
func (p *pass) outOfSyncState(h *Hive) string {
	switch {
	case h.Sync == fleet.Silent:
		return wire.AppHiveSilent
	case (h.Error == "" || h.Starting && !h.Held) && h.DeclaredFor < p.pace.Deadline:
		return wire.AppHivePending
	}
	return wire.AppHiveUnhealthy
}

func describeUnselected(h *Hive) (state, detail string) {
	switch {
	case h.LabelsUnreadable && !h.runs():
		return wire.AppHiveUnselected, "its labels are unreadable, so it does not get the app"
	case !h.Stamped || !h.runs():
		return "", ""
	case h.Labels == nil:
		return wire.AppHiveUnselected, "its labels are missing or unreadable, so it keeps running"
	case h.Stopped:
		return wire.AppHiveDrifted, "not selected, but started by hand"
	}
	return wire.AppHiveUnselected, "matched an earlier selector; muster apply --prune stops it"
}

// describeApp returns the app's state. byState holds the first hives in each state.
func (p *pass) describeApp(counts map[string]int, byState map[string][]wire.AppAgent) (state, message string) {
	// summarize names the first hive in each of the states.
	summarize := func(states ...string) string {
		var parts []string
		for _, state := range states {
			if n := counts[state]; n == 1 {
				parts = append(parts, fmt.Sprintf("%s is %s: %s", byState[state][0].Hive, strings.ReplaceAll(state, "_", " "), byState[state][0].Detail))
			} else if n > 1 {
				parts = append(parts, fmt.Sprintf("%d hives are %s, such as %s: %s", n, strings.ReplaceAll(state, "_", " "), byState[state][0].Hive, byState[state][0].Detail))
			}
		}
		return strings.Join(parts, "; ")
	}
	var rollout wire.RolloutStatus
	if p.Rollout != nil {
		rollout = p.Observation.Rollouts[p.Rollout.Name]
	}
	c, faults := p.Candidate, summarize(wire.AppHiveUnhealthy, wire.AppHiveSilent, wire.AppHiveUnsupported)
	lostRun := p.latestRun(func(r Run) bool { return r.blocks() && r.State == wire.RunUnknown })
	slotState, slotMessage := p.describeSlots(counts[wire.AppHiveHeldBack])
	switch {
	case p.Paused:
		return wire.AppPaused, "restored from a backup; set the secrets that have changed since, and apply your newest files. For the backup's version instead: muster app resume " + p.Name
	case p.Problem != "":
		return wire.AppDegraded, p.Problem
	case p.Removed && faults != "" && counts[wire.AppHivePending] == 0:
		return wire.AppDegraded, "the removal is waiting: " + faults
	case p.Removed && lostRun != nil:
		return wire.AppDegraded, fmt.Sprintf("the removal is waiting: %s; to go on: muster app cancel %s %d", lostRun.describe(), p.Name, lostRun.Run)
	case p.Removed:
		return wire.AppRemoving, ""
	case rollout.State == wire.RolloutPaused && (c == nil || !c.RollBack || p.Rollout.CatchUp || p.Rollout.Returning):
		return wire.AppPaused, "its rollout is paused; to continue: muster rollout resume " + p.Rollout.Name
	case c != nil && !c.RollBack && rollout.State == wire.RolloutRunning: // the record may not show yet that it was resumed
		return wire.AppUpdating, fmt.Sprintf("rolling out %s; waiting for %s", c.describe(), cmp.Or(rollout.WaitingFor, "its first hives"))
	case c != nil && c.RollBack && (!c.RolledBack || c.Withdrawn || p.isCatchingUp()):
		return wire.AppRollingBack, p.describeFailure(rollout)
	case c != nil && !c.isLive():
		return wire.AppFailed, p.describeFailure(rollout)
	case c == nil && p.describeFailedCatchUp() != "":
		return wire.AppFailed, p.describeFailedCatchUp()
	case slotState != "" && (slotState == wire.AppDegraded || faults == ""):
		return slotState, slotMessage
	case len(p.selected) == 0:
		return wire.AppWaiting, p.describeNoHive()
	case p.awaitsRelease():
		return p.describeRelease()
	case c != nil && p.Rollout == nil && p.targets(false) == nil && counts[wire.AppHivePending] == 0 && !p.awaitsEntries():
		return wire.AppWaiting, "no selected hive can run the agent: " + summarize(hiveStates[:len(hiveStates)-1]...)
	case c != nil || p.isCatchingUp():
		return wire.AppUpdating, fmt.Sprintf("rolling out version %d", p.Wanted())
	case faults != "" && p.Prune:
		return wire.AppDegraded, "the prune is waiting: " + faults
	case faults != "" || p.scheduleFault() != "":
		return wire.AppDegraded, strings.Trim(p.scheduleFault()+"; "+faults, "; ")
	case counts[wire.AppHivePending] > 0:
		return wire.AppUpdating, summarize(wire.AppHivePending)
	case p.Prune && p.maybeSelected() != nil:
		return wire.AppDegraded, "the prune is waiting: the labels of " + p.maybeSelected().Name + " are unreadable"
	case p.Prune && counts[wire.AppHiveHealthy] > 0:
		return wire.AppUpdating, "the prune is waiting for " + cmp.Or(p.pruneBlocker(), "the selected hives") + " to stay healthy"
	case counts[wire.AppHiveHealthy] == 0:
		return wire.AppDegraded, "no hive runs the good version: " + summarize(wire.AppHiveDrifted, wire.AppHiveDestroyed)
	}
	message = summarize(wire.AppHiveUnselected, wire.AppHiveDrifted, wire.AppHiveDestroyed, wire.AppHiveHeldBack, wire.AppHiveDrained)
	if i := slices.IndexFunc(p.selected, func(h *Hive) bool { return h.Notice != "" }); i >= 0 {
		message = strings.TrimSuffix("on "+p.selected[i].Name+": "+p.selected[i].Notice+"; "+message, "; ")
	}
	return wire.AppHealthy, message
}

// describeNoHive says why no hive is selected.
func (p *pass) describeNoHive() string {
	if i := slices.IndexFunc(p.Hives, func(h Hive) bool { return h.Drained && p.Select.Matches(h.Labels) }); i >= 0 {
		return fmt.Sprintf("%s is drained; muster hive drain %[1]s --undo returns it", p.Hives[i].Name)
	} else if slices.ContainsFunc(p.Hives, func(h Hive) bool { return p.isHeldBack(&h) }) {
		return p.describeLimit()
	}
	return "no hive has the labels " + p.Select.String()
}

func (c *Candidate) describe() string {
	if c.Restores != 0 {
		return fmt.Sprintf("version %d, a rollback to version %d", c.Number, c.Restores)
	}
	return fmt.Sprint("version ", c.Number)
}

// describeVersions lists the kept versions. hives counts the hives that run each.
func (a *App) describeVersions(hives map[int]int) (all []wire.AppVersion) {
	add := func(v *Version, state string) {
		if v != nil {
			all = append(all, wire.AppVersion{
				Version: v.Number, State: state, Hives: hives[v.Number], Created: v.Created, By: v.By, Config: unstamped(v.Config), ConfigHash: v.Config.Hash(),
			})
		}
	}
	switch c := a.Candidate; {
	case c == nil:
	case c.Withdrawn:
		add(&c.Version, "withdrawn")
	case c.isLive():
		add(&c.Version, "new")
	default:
		add(&c.Version, "failed")
	}
	add(a.Good, "good")
	for _, v := range a.older() {
		add(&v, "previous")
	}
	return all
}

// Plan describes the change from the app before, which may not exist, to after.
func Plan(before, after *App, o Observation) wire.AppPlan {
	p := newPass(after, o)
	plan := wire.AppPlan{
		AppChanged: wire.AppChanged{App: o.Name, Version: after.Wanted(), Changed: !slices.Equal(before.Encode(), after.Encode())},
		To:         after.Definition(), NewVersion: after.Versions > before.Versions, Hives: len(p.selected),
	}
	plan.Releases = plan.NewVersion && after.awaitsRelease()
	if before.Exists() {
		plan.From = new(before.Definition())
	}
	for _, h := range p.selected {
		if h.needsJoin() {
			plan.Starts++
		} else if h.isOpen() && h.Edited && plan.NewVersion {
			plan.Replaces++
		}
	}
	for i := range o.Hives {
		if p.isHeldBack(&o.Hives[i]) {
			plan.HeldBack++
		}
		if h := &o.Hives[i]; p.isUnselected(h) && h.Labels != nil {
			if plan.Unselected++; plan.Unselected <= maxAgents {
				plan.UnselectedHives = append(plan.UnselectedHives, h.Name)
			}
		}
	}
	return plan
}
