package hive

import (
	"time"

	"muster/wire"
)

// This file computes when a hive next health-checks an agent and when it next reports its status.
// Both happen more often shortly after a change.

// minInterval is the shortest time between two scheduled checks of an agent, or two scheduled reports.
const minInterval = 250 * time.Millisecond

// decayingInterval returns half the time since a change, clamped between minInterval and regular. A
// rollout waits for an agent to be healthy for its healthy_for duration, and accepts only checks
// and reports made after that. With the regular intervals, even a short healthy_for would be a long
// wait.
func decayingInterval(sinceChange, regular time.Duration) time.Duration {
	return min(max(sinceChange/2, minInterval), regular)
}

// nextCheck returns when to check an agent whose check has just ended.
func (p *plan) nextCheck(a *agent, now time.Time) time.Time {
	// After a counted failure, the agent gets a full interval to recover before the next one
	// restarts it.
	if interval := decayingInterval(now.Sub(a.changedAt), p.interval); interval < p.interval && a.failedChecks == 0 {
		return now.Add(interval)
	}
	// Delay checks by up to 5% so that they share a timer wake-up, which costs more than a check.
	if due := now.Add(p.interval); p.batchAt.Before(due) {
		p.batchAt = due.Add(p.interval / 20)
	}
	return p.batchAt
}

// nextReport returns when to repeat a report that has just been stored.
func (p *plan) nextReport(now time.Time) time.Time {
	return now.Add(decayingInterval(now.Sub(p.changedAt), wire.ReportEvery))
}

// reportPassed schedules a report of a passed check if the agent changed recently.
func (p *plan) reportPassed(a *agent, now time.Time) {
	if decayingInterval(now.Sub(a.changedAt), wire.ReportEvery) < wire.ReportEvery {
		p.reportDue = earliest(p.reportDue, now.Add(max(reportDelay, minInterval-now.Sub(p.reportedAt))))
	}
}
