package plan

import (
	"slices"
	"time"

	"muster/wire"
)

// This file records what has gone wrong with an agent that may be in sync again.

const (
	// noticeLifetime is how long a notice is reported. A later change does not end it, because an
	// automatic rollback would then hide a loss of data before anyone has seen it.
	noticeLifetime = time.Hour
	maxNotices     = 3
)

// incidents is saved in the agent's checkpoint, so that it survives a restart of the hive.
type incidents struct {
	Crashes   []time.Time `json:"crashes,omitzero"` // oldest first; some may be older than wire.CrashWindow
	LastCrash incident    `json:"last_crash,omitzero"`
	Notices   []incident  `json:"notices,omitzero"` // oldest first; some may be older than noticeLifetime
	// HasRun means that this hive has started the agent before, so its directory should exist.
	HasRun bool `json:"has_run,omitzero"`
}

type incident struct {
	At   time.Time `json:"at"`
	Text string    `json:"text"`
}

func (i incident) String() string {
	if i.Text == "" {
		return ""
	}
	return i.Text + " (at " + i.At.UTC().Format(time.RFC3339) + ")"
}

// within reports whether t is less than d away from now. Saved times may be in the future after the
// clock was set back, and must still expire.
func within(t, now time.Time, d time.Duration) bool { return now.Sub(t).Abs() < d }

// recentCrashes returns a copy of the crashes that still count.
func (i *incidents) recentCrashes(now time.Time) []time.Time {
	return slices.DeleteFunc(slices.Clone(i.Crashes), func(t time.Time) bool { return !within(t, now, wire.CrashWindow) })
}

// recordCrash records an unplanned exit, or a restart for failed health checks.
func (p *Plan) recordCrash(a *agent, reason string, now time.Time) {
	a.incidents.Crashes, a.incidents.LastCrash = append(a.incidents.recentCrashes(now), now), incident{now, reason}
	p.saveSoon = true
}

// forgetCrashes starts the count again, for a new config or state.
func (i *incidents) forgetCrashes() { i.Crashes, i.LastCrash = nil, incident{} }

// RecordNotice records an event that may have cost the named agent data. It replaces an earlier
// notice with the same text, so that a repeated event does not displace others.
func (p *Plan) RecordNotice(name, text string, now time.Time) {
	a := p.agents[name]
	if a == nil {
		return
	}
	notices := slices.DeleteFunc(slices.Clone(a.incidents.Notices), func(n incident) bool { return n.Text == text })
	a.incidents.Notices = append(notices[max(0, len(notices)-maxNotices+1):], incident{now, text})
	p.saveNow = true
	p.ScheduleReport(now)
}

// describe fills in the fields of a report that concern incidents.
func (i *incidents) describe(o *wire.Observed, now time.Time) {
	o.Crashes, o.LastExit = len(i.recentCrashes(now)), i.LastCrash.String()
	for _, n := range i.Notices {
		if within(n.At, now, noticeLifetime) {
			o.Notice = joinProblems(o.Notice, n.String())
		}
	}
}

// expectData notes which agents the hive has run according to its previous report, if its store is
// new. That happens when a host is reinstalled and enrolled under its old name.
func (p *Plan) expectData(previous wire.Report) {
	if !p.storeIsNew {
		return
	}
	for name := range dataRevisions(previous) {
		p.agent(name).incidents.HasRun, p.saveNow = true, true
	}
}
