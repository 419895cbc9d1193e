package plan

import (
	"testing"
	"time"

	"muster/wire"
)

func TestSchedule_ChecksDecayToTheUsualInterval(t *testing.T) {
	s := newScenario(t)
	s.runChecks("y")
	healthy, checks := s.now, 0
	for age := time.Duration(0); age < time.Minute; age = s.now.Sub(healthy) {
		s.report(s.now)
		wait := s.checkQueue[0].checkDue.Sub(s.now)
		if want := min(max(age/2, minInterval), checkInterval); wait < want || wait > want+want/20 {
			t.Fatalf("after %v the next check is in %v, want %v", age, wait, want)
		}
		s.now = s.now.Add(wait)
		s.DueChecks(s.now)
		s.FinishCheck("a", nil, s.now)
		if recent := age+wait < 2*wire.ReportEvery; s.reportDue.IsZero() == recent {
			t.Errorf("the check after %v schedules a report at %v", age+wait, s.reportDue)
		}
		checks++
	}
	if checks > 22 {
		t.Errorf("%d checks in the first minute", checks)
	}
}

func TestSchedule_ReportsDecayToTheUsualInterval(t *testing.T) {
	p := reconciled(t, "a:up")
	for age, want := range map[time.Duration]time.Duration{0: minInterval, 2 * time.Second: time.Second, time.Hour: wire.ReportEvery} {
		if now := start.Add(age); p.NextReport(now).Sub(now) != want {
			t.Errorf("after %v the next report is in %v, want %v", age, p.NextReport(now).Sub(now), want)
		}
	}
}

func TestSchedule_DoesNotHastenARestart(t *testing.T) {
	s := newScenario(t)
	s.runChecks("yn")
	if wait := s.checkQueue[0].checkDue.Sub(s.now); wait < checkInterval {
		t.Errorf("the deciding check is in %v", wait)
	}
}
