package hive

import (
	"time"

	"muster/wire"
)

// minInterval is the shortest time between two scheduled checks of an agent, or two scheduled reports.
const minInterval = 250 * time.Millisecond

// decayingInterval returns half the time since a change, at least minInterval and at most usual.
// Rollouts accept only checks and reports made after healthy_for has passed, so the usual intervals
// would turn every short healthy_for into a long wait.
func decayingInterval(sinceChange, usual time.Duration) time.Duration {
	return min(max(sinceChange/2, minInterval), usual)
}

// nextCheck returns when to check an agent whose check has just ended.
func (p *plan) nextCheck(a *agent, now time.Time) time.Time {
	// After a failure that counts, the agent gets a full interval to recover before it is restarted.
	if interval := decayingInterval(now.Sub(a.changedAt), p.every); interval < p.every && a.noes == 0 {
		return now.Add(interval)
	}
	if due := now.Add(p.every); p.beat.Before(due) { // checks share one wake-up, which costs more than a check
		p.beat = due.Add(p.every / 20)
	}
	return p.beat
}

// nextReport returns when to repeat a report that has just been stored.
func (p *plan) nextReport(now time.Time) time.Time {
	return now.Add(decayingInterval(now.Sub(p.changedAt), wire.ReportEvery))
}

// reportPassed schedules a report of a passed check if the agent changed recently.
func (p *plan) reportPassed(a *agent, now time.Time) {
	if decayingInterval(now.Sub(a.changedAt), wire.ReportEvery) < wire.ReportEvery {
		p.tellAt = earlier(p.tellAt, now.Add(max(settle, minInterval-now.Sub(p.reportedAt))))
	}
}
