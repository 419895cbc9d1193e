package hive

import (
	"time"

	"muster/wire"
)

// This file computes when a hive (the daemon of a managed host) next health-checks an agent (a
// workload), and when it next writes its status report to NATS. Both happen more often shortly
// after an agent or the desired state has changed.

// minInterval is the shortest time between two scheduled checks of an agent, or two scheduled reports.
const minInterval = 250 * time.Millisecond

// decayingInterval returns half the time since a change, clamped between minInterval and regular. A
// rollout (a staged change across many hives) proceeds only once a check and a report show that an
// agent has been healthy for the rollout's healthy_for duration. With the regular intervals, even a
// short healthy_for would be a long wait.
func decayingInterval(sinceChange, regular time.Duration) time.Duration {
	return min(max(sinceChange/2, minInterval), regular)
}

// nextCheck returns when to check an agent whose check has just ended. p.interval is the regular
// interval between checks.
func (p *plan) nextCheck(a *agent, now time.Time) time.Time {
	// After a failed check, the agent gets a full interval to recover, because a second failure
	// restarts it. Failures during the startup grace period are not in failedChecks.
	if interval := decayingInterval(now.Sub(a.changedAt), p.interval); interval < p.interval && a.failedChecks == 0 {
		return now.Add(interval)
	}
	// Delay regular checks by up to 5% so that several share the due time p.batchAt, and so one
	// timer wake-up, which costs more than a check.
	if due := now.Add(p.interval); p.batchAt.Before(due) {
		p.batchAt = due.Add(p.interval / 20)
	}
	return p.batchAt
}

// nextReport returns when to send the next periodic report, after one has just been stored in NATS.
func (p *plan) nextReport(now time.Time) time.Time {
	return now.Add(decayingInterval(now.Sub(p.changedAt), wire.ReportEvery))
}

// reportPassed schedules an early report of a passed check if the agent changed recently. The
// report waits at least reportDelay, so that it can cover a burst of events.
func (p *plan) reportPassed(a *agent, now time.Time) {
	if decayingInterval(now.Sub(a.changedAt), wire.ReportEvery) < wire.ReportEvery {
		p.reportDue = earliest(p.reportDue, now.Add(max(reportDelay, minInterval-now.Sub(p.reportedAt))))
	}
}
