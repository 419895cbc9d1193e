package plan

import (
	"errors"
	"strings"
	"testing"
	"time"

	"muster/runtime/lease"
	"muster/wire"
)

const webDrain = 3 * time.Second // as in webConfig

func TestDrain_PrecedesEveryPlannedStop(t *testing.T) {
	for _, record := range [][]byte{
		recordOf(wire.Offline, webConfig), recordOf(wire.Paused, webConfig), recordOf(wire.Destroyed, webConfig),
		recordOf(wire.Up, `{"command":["new"]}`), recordOf(wire.Up, "{}"), replacing(2),
	} {
		for _, restarts := range []bool{false, true} {
			s := serving(t)
			err := s.SetDeclaration(3, record, start)
			if restarts {
				s.restart(Saved{Agents: s.checkpoints()})
				err = s.SetDeclaration(3, record, start)
			}
			a := s.agents["a"]
			if err != nil || s.applyDue() != "" || a.wantRegistered || s.NextWakeup(s.now).Sub(s.now) != lease.DefaultTTL+webDrain {
				t.Fatalf("%s, restarts %t: does not wait for the deregistration: %v", record, restarts, err)
			}
			s.now = s.now.Add(time.Second)
			if s.LeaseConfirmed("a", false, s.now); s.applyDue() != "" || s.NextWakeup(s.now).Sub(s.now) != webDrain {
				t.Errorf("%s, restarts %t: drains for %v", record, restarts, s.NextWakeup(s.now).Sub(s.now))
			}
			if s.now = s.now.Add(webDrain); s.applyDue() == "" {
				t.Errorf("%s, restarts %t: nothing follows the drain", record, restarts)
			}
		}
	}
}

func TestDrain_OnlyForABackend(t *testing.T) {
	for name, event := range map[string]func(*scenario){
		"failed check": func(s *scenario) { s.runChecks("n") },
		"exited":       func(s *scenario) { s.ProcessExited("a", "killed", 0, s.now) },
		"refused":      func(s *scenario) { s.LeaseFailed("a", wire.Invalid("address", "no"), s.now) },
		"exited while draining": func(s *scenario) {
			s.set(t, wire.Offline, webConfig)
			s.applyDue()
			s.ProcessExited("a", "killed", 0, s.now)
		},
	} {
		s := serving(t)
		event(s)
		if s.set(t, wire.Offline, webConfig); s.applyDue() != "a:offline" {
			t.Errorf("%s: the stop waits", name)
		}
	}
}

func TestDrain_RollbackKeepsTheProcess(t *testing.T) {
	s := serving(t)
	s.set(t, wire.Up, `{"command":["new"]}`)
	s.applyDue()
	if s.runChecks("y"); s.agents["a"].wantRegistered || !strings.Contains(s.entry().Warning, "draining") {
		t.Errorf("a passed check ends the drain: %+v", s.entry())
	}
	s.set(t, wire.Up, webConfig)
	if s.now = s.now.Add(time.Minute); s.applyDue() != "" || !s.agents["a"].wantRegistered {
		t.Error("the agent is restarted, or not registered again")
	}
}

func TestBackend_IsUpOnlyOnceRegistered(t *testing.T) {
	s := newScenario(t)
	a, outage := s.agents["a"], errors.New("no responders")
	s.now = a.checkDue
	s.DueChecks(s.now)
	if s.FinishCheck("a", nil, s.now); s.entry().State != wire.StateUnknown {
		t.Errorf("before the confirmation: %+v", s.entry())
	}
	if s.LeaseFailed("a", outage, s.now); !strings.Contains(s.entry().Error, "not yet registered") {
		t.Errorf("during an outage: %+v", s.entry())
	}
	s.now = s.now.Add(time.Second)
	s.LeaseConfirmed("a", true, s.now)
	s.LeaseFailed("a", outage, s.now)
	if l := s.entry(); l.State != wire.Up || l.Error != "" || !l.Since.Equal(s.now) {
		t.Errorf("once registered: %+v", l)
	}
}

func TestBackend_UnknownAgentIsDeregistered(t *testing.T) {
	s := serving(t)
	s.now = s.now.Add(3*checkInterval + CheckTimeout + time.Second)
	if l := s.entry(); l.State != wire.StateUnknown || s.agents["a"].wantRegistered {
		t.Errorf("without a recent check the agent is %s; registered: %t", l.State, s.agents["a"].wantRegistered)
	}
}

func TestBackend_SuccessorIsRegistered(t *testing.T) {
	s := newScenario(t)
	if err := s.SetDeclaration(3, []byte(`{"agents":{"a":{"state":"up","replaces":2,"config":`+webConfig+`}}}`), start); err != nil {
		t.Fatal(err)
	}
	did := s.applyDue() + " " + s.applyDue()
	if s.runChecks("y"); did != "a:destroyed a:up" || !s.agents["a"].wantRegistered {
		t.Errorf("starts %q; registered: %t", did, s.agents["a"].wantRegistered)
	}
}
