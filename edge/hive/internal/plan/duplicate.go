package plan

import (
	"fmt"
	"time"

	"muster/wire"
)

// duplicateDetector detects a second process that runs under the name of this hive. Each hive
// regularly writes its report to the key with its name, so the detector checks that key for reports
// by other processes. Reports stored before this process's first one are ignored, because they may
// come from its predecessor, the process that ran before a restart. One report of the predecessor
// may also arrive late.
type duplicateDetector struct {
	self        string    // this process's identifier in reports
	startedAt   time.Time // when this process started, by the local clock
	firstStored time.Time // when this process's first report was stored, by the server's clock
	excusedLate bool      // one delayed report has already been attributed to the predecessor

	other    string    // the duplicate's identifier; "" if it is an older release
	lastSeen time.Time // when the duplicate last reported; zero if there is no duplicate
}

// ReportOrigin holds the fields of a report that the detector needs.
type ReportOrigin struct {
	Process    string    // the writer's identifier
	ReportedAt time.Time // by the writer's clock
	Problem    string    // "" if the writer has noticed no problem
}

// ObserveReport handles a report that the server stored under this hive's key at storedAt. If
// another running process wrote it, ObserveReport schedules a report that names the conflict. It
// returns the description of a conflict that it has just found, and otherwise "".
func (p *Plan) ObserveReport(r ReportOrigin, storedAt, now time.Time) (newProblem string) {
	known := p.duplicate.problem() != ""
	if !p.duplicate.observe(r, storedAt, now) {
		return ""
	}
	if p.ScheduleReport(now); known {
		return ""
	}
	return p.duplicate.problem()
}

// observe updates the detector with a report that the server stored at storedAt. reportNow is true
// if this hive should write its own report immediately: because it has just found the duplicate, or
// because the duplicate has not noticed the conflict yet and will do so on seeing that report.
func (d *duplicateDetector) observe(r ReportOrigin, storedAt, now time.Time) (reportNow bool) {
	switch {
	case r.Process == d.self:
		d.firstStored = Earliest(d.firstStored, storedAt)
	case d.firstStored.IsZero() || !storedAt.After(d.firstStored):
	case !d.excusedLate && r.ReportedAt.Before(d.startedAt): // created before this process started, but stored late
		d.excusedLate = true
	default:
		reportNow = d.lastSeen.IsZero() || r.Problem == ""
		d.other, d.lastSeen = r.Process, now
	}
	return reportNow
}

// expire forgets a duplicate that has not reported for wire.ReportStale (30 s). It returns true if
// it forgot one.
func (d *duplicateDetector) expire(now time.Time) bool {
	if d.lastSeen.IsZero() || now.Sub(d.lastSeen) < wire.ReportStale {
		return false
	}
	d.lastSeen = time.Time{}
	return true
}

// problem describes the conflict, or returns "" if there is none. Both processes produce the same
// text.
func (d *duplicateDetector) problem() string {
	if d.lastSeen.IsZero() {
		return ""
	}
	own, other := fmt.Sprintf("%q", d.self), fmt.Sprintf("%.100q", d.other)
	if d.other == "" {
		other = "a process of an older release"
	}
	return fmt.Sprintf("duplicate hive: two processes report under this name, %s and %s (host/pid/id); stop or rename one of them", min(own, other), max(own, other))
}
