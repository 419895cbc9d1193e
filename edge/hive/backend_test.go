package hive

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
			err := s.declare(3, record)
			if restarts {
				s.restart(kept{Agents: s.checkpoints()})
				err = s.declare(3, record)
			}
			a := s.agents["a"]
			if err != nil || s.bring() != "" || a.serves || s.next(s.now).Sub(s.now) != lease.DefaultTTL+webDrain {
				t.Fatalf("%s, restarts %t: does not wait for the deregistration: %v", record, restarts, err)
			}
			s.now = s.now.Add(time.Second)
			if s.leaseConfirmed(a, false, s.now); s.bring() != "" || s.next(s.now).Sub(s.now) != webDrain {
				t.Errorf("%s, restarts %t: drains for %v", record, restarts, s.next(s.now).Sub(s.now))
			}
			if s.now = s.now.Add(webDrain); s.bring() == "" {
				t.Errorf("%s, restarts %t: nothing follows the drain", record, restarts)
			}
		}
	}
}

func TestDrain_OnlyForABackend(t *testing.T) {
	for name, event := range map[string]func(*story){
		"failed check": func(s *story) { s.see("n") },
		"exited":       func(s *story) { s.end("a", "killed", 0, s.now) },
		"refused":      func(s *story) { s.leaseFailed(s.agents["a"], wire.Invalid("address", "no"), s.now) },
		"exited while draining": func(s *story) {
			s.set(t, wire.Offline, webConfig)
			s.bring()
			s.end("a", "killed", 0, s.now)
		},
	} {
		s := serving(t)
		event(s)
		if s.set(t, wire.Offline, webConfig); s.bring() != "a:offline" {
			t.Errorf("%s: the stop waits", name)
		}
	}
}

func TestDrain_RollbackKeepsTheProcess(t *testing.T) {
	s := serving(t)
	s.set(t, wire.Up, `{"command":["new"]}`)
	s.bring()
	if s.see("y"); s.agents["a"].serves || !strings.Contains(s.line().Warning, "draining") {
		t.Errorf("a passed check ends the drain: %+v", s.line())
	}
	s.set(t, wire.Up, webConfig)
	if s.now = s.now.Add(time.Minute); s.bring() != "" || !s.agents["a"].serves {
		t.Error("the agent is restarted, or not registered again")
	}
}

func TestBackend_IsUpOnlyOnceRegistered(t *testing.T) {
	s := newStory(t)
	a, outage := s.agents["a"], errors.New("no responders")
	s.now = a.due
	s.looks(s.now)
	if s.saw("a", nil, s.now); s.line().State != wire.StateUnknown {
		t.Errorf("before the answer: %+v", s.line())
	}
	if s.leaseFailed(a, outage, s.now); !strings.Contains(s.line().Error, "not yet registered") {
		t.Errorf("during an outage: %+v", s.line())
	}
	s.now = s.now.Add(time.Second)
	s.leaseConfirmed(a, true, s.now)
	s.leaseFailed(a, outage, s.now)
	if l := s.line(); l.State != wire.Up || l.Error != "" || !l.Since.Equal(s.now) {
		t.Errorf("once registered: %+v", l)
	}
}

func TestBackend_UnknownAgentIsDeregistered(t *testing.T) {
	s := serving(t)
	s.now = s.now.Add(3*LookEvery + lookLimit + time.Second)
	if l := s.line(); l.State != wire.StateUnknown || s.agents["a"].serves {
		t.Errorf("without a recent check it is %s, and serves: %t", l.State, s.agents["a"].serves)
	}
}

func TestBackend_SuccessorIsRegistered(t *testing.T) {
	s := newStory(t)
	if err := s.declare(3, []byte(`{"agents":{"a":{"state":"up","replaces":2,"config":`+webConfig+`}}}`)); err != nil {
		t.Fatal(err)
	}
	did := s.bring() + " " + s.bring()
	if s.see("y"); did != "a:destroyed a:up" || !s.agents["a"].serves {
		t.Errorf("does %q, serves: %t", did, s.agents["a"].serves)
	}
}

func TestExpandAddress(t *testing.T) {
	for in, want := range map[[2]string]string{
		{":80", "10.0.0.5"}: "10.0.0.5:80", {":80", "fd00::1"}: "[fd00::1]:80", {"web:80", "10.0.0.5"}: "web:80",
	} {
		if got := expandAddress(in[0], in[1]); got != want {
			t.Errorf("%v: %s, want %s", in, got, want)
		}
	}
}
