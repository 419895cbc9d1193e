package plan

import (
	"time"

	"muster/wire"
)

// This file computes when a hive next health-checks an agent, and when it next writes its report.
// Both happen more often shortly after an agent or the desired state has changed.

// minInterval is the shortest time between two scheduled checks of an agent, or two scheduled reports.
const minInterval = 250 * time.Millisecond

// decayingInterval returns half the time since a change, clamped between minInterval and regular.
// The short intervals speed up rollouts. A rollout proceeds only once a check and a report show
// that the changed agent has been healthy for a configured time. With the regular intervals, that
// evidence would arrive many seconds late.
func decayingInterval(sinceChange, regular time.Duration) time.Duration {
	return min(max(sinceChange/2, minInterval), regular)
}

// nextCheck returns when to check an agent whose check has just ended.
func (p *Plan) nextCheck(a *agent, now time.Time) time.Time {
	// Use the short interval only if the agent has no failed checks. A second failure restarts the
	// agent, so it gets a regular interval to recover from the first. Failures during the startup
	// grace period cause no restart and are not in failedChecks.
	if interval := decayingInterval(now.Sub(a.changedAt), p.opts.CheckInterval); interval < p.opts.CheckInterval && a.failedChecks == 0 {
		return now.Add(interval)
	}
	// Delay regular checks by up to 5% of the interval, so that several agents share the due time
	// p.batchAt. One timer wake-up, which costs more than a check, then serves them all.
	if due := now.Add(p.opts.CheckInterval); p.batchAt.Before(due) {
		p.batchAt = due.Add(p.opts.CheckInterval / 20)
	}
	return p.batchAt
}

// NextReport returns when to send the next periodic report, after one has just been stored in NATS.
func (p *Plan) NextReport(now time.Time) time.Time {
	return now.Add(decayingInterval(now.Sub(p.changedAt), wire.ReportEvery))
}

// reportPassed schedules an early report of a passed check if the agent changed recently. It does
// not make a report due sooner than reportDelay from now, so that one report covers a burst of
// events, or sooner than minInterval after the previous report.
func (p *Plan) reportPassed(a *agent, now time.Time) {
	if decayingInterval(now.Sub(a.changedAt), wire.ReportEvery) < wire.ReportEvery {
		p.reportDue = Earliest(p.reportDue, now.Add(max(reportDelay, minInterval-now.Sub(p.reportedAt))))
	}
}
