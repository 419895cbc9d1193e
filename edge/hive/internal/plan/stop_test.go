package plan

import (
	"strings"
	"testing"
	"time"

	"muster/wire"
)

const slowConfig = `{"command":["db"],"stop":{"timeout":"5m"},"service":{"name":"db","address":":80","drain":"0s"}}`

// stopping returns a scenario in which a change to config has signalled the process of slowConfig.
func stopping(t *testing.T, config string) (*scenario, Action) {
	s := &scenario{runnerPlan(), start}
	s.set(t, wire.Up, slowConfig)
	s.applyDue()
	s.runChecks("y")
	s.set(t, wire.Up, config)
	s.applyDue()
	s.LeaseConfirmed("a", false, s.now)
	return s, s.StartChanges(s.now)[0].Action
}

func TestSlowStop_IsUnknownAndNoErrorWithinItsTimeout(t *testing.T) {
	s, _ := stopping(t, `{"command":["new"]}`)
	if s.reportDue.IsZero() {
		t.Error("no report is scheduled")
	}
	for _, wait := range []time.Duration{0, 5 * time.Minute} {
		s.now = s.now.Add(wait)
		if got := s.entry(); got.State != wire.StateUnknown || got.Error != "" || !strings.Contains(got.Warning, "waiting up to 5m") {
			t.Errorf("after %v: %+v", wait, got)
		}
	}
	if s.now = s.now.Add(longChange); s.entry().Error == "" {
		t.Error("a change that outlasts the timeout is no error")
	}
}

func TestSlowStop_DoesNotStartAWithdrawnConfig(t *testing.T) {
	for _, next := range []string{slowConfig, configWithFile("v3")} {
		s, change := stopping(t, `{"command":["bad"]}`)
		s.set(t, wire.Up, next)
		s.CancelStaleChanges(s.now)
		if s.now = s.now.Add(quickRunnerChange); len(s.CancelStaleChanges(s.now)) != 1 {
			t.Fatalf("%s: the change continues", next)
		}
		if s.FinishChange(change, "context canceled", s.now); s.entry().Error != "" || s.NextWakeup(s.now).After(s.now) {
			t.Errorf("%s: the interruption counts as a failure: %+v", next, s.entry())
		}
	}
}
