package hive

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"muster/runtime"
	"muster/wire"
)

// restoredAt adds the mark of a restore to a declaration whose backup ended at the given revision.
func restoredAt(record []byte, revision uint64, accepted bool) []byte {
	return fmt.Appendf(record[:len(record)-1:len(record)-1], `,"restored":{"id":"r","revision":%d,"accepted":%t}}`, revision, accepted)
}

func TestRestored_HoldsUntilAccepted(t *testing.T) {
	for restored, want := range map[string]string{
		"a:up:1 b:destroyed":      "",
		"a:up:1":                  "",
		"a:destroyed b:destroyed": "a would be destroyed",
		"a:offline:1":             "a would be offline",
		"a:up:2":                  "a would get another config",
		"b:up":                    "a would be undeclared, b would be up",
	} {
		s := &scenario{newPlan(), start}
		mustDeclare(t, s.plan, 9, "a:up:1 b:destroyed")
		s.applyDue()
		err := s.setDeclaration(6, restoredAt(declared(restored), 5, false))
		if got := strings.Join(s.differences, ", "); got != want || errors.Is(err, errHeld) != (want != "") || s.applyDue() != "" {
			t.Errorf("%s: differences %q, want %q; %v", restored, got, want, err)
		}
		if err := s.setDeclaration(7, restoredAt(declared(restored), 5, true)); err != nil || s.revision != 7 || s.restoreHold.problem("h") != "" {
			t.Errorf("%s is not applied after it was accepted: %v", restored, err)
		}
	}
}

func TestRestored_AppliesAnAppsLaterVersion(t *testing.T) {
	for restore, want := range map[string]error{"r": nil, "earlier": errHeld} {
		s := &scenario{newPlan(), start}
		mustDeclare(t, s.plan, 9, "a:up:1")
		record := fmt.Appendf(nil, `{"agents":{"a":{"state":"up","config":{"muster_app":{"version":2,"restore":%q}}}}}`, restore)
		if err := s.setDeclaration(6, restoredAt(record, 5, false)); !errors.Is(err, want) {
			t.Errorf("a version from after the restore %q: %v", restore, err)
		}
	}
}

func TestRestored_HoldsOnlyOnce(t *testing.T) {
	s := &scenario{newPlan(), start}
	mustDeclare(t, s.plan, 9, "a:up")
	for i, agents := range []string{"a:up", "a:destroyed"} {
		if err := s.setDeclaration(uint64(6+i), restoredAt(declared(agents), 5, false)); err != nil {
			t.Errorf("%s: %v", agents, err)
		}
	}
}

func TestRestored_WithoutPreviousDeclaration(t *testing.T) {
	withAgent := runnerPlan()
	withAgent.adopt("a", 9, start)
	for p, want := range map[*plan]error{runnerPlan(): nil, withAgent: errHeld, newPlan(): errHeld} {
		if err := p.setDeclaration(6, restoredAt(declared("a:destroyed"), 5, false)); !errors.Is(err, want) {
			t.Errorf("runner %t with %d agents: %v", p.hasRunner, len(p.agents), err)
		}
	}
}

// After the restore an operator creates the agent again, over the tombstone in the backup. The hive
// destroys its agent only if that is the one that the tombstone is for.
func TestRestored_CreateKeepsNewerData(t *testing.T) {
	for dataRevision, want := range map[uint64]string{4: "a:destroyed", 6: ""} {
		s := &scenario{newPlan(), start}
		mustDeclare(t, s.plan, dataRevision, "a:up")
		s.applyDue()
		record := []byte(`{"agents":{"a":{"state":"up","replaces":7}}}`)
		if err := s.setDeclaration(8, restoredAt(record, 5, false)); errors.Is(err, errHeld) != (want != "") {
			t.Errorf("data of revision %d: %v", dataRevision, err)
		}
		if err := s.setDeclaration(9, restoredAt(record, 5, true)); err != nil || s.applyDue() != want {
			t.Errorf("data of revision %d: want %q; %v", dataRevision, want, err)
		}
	}
}

func TestRestored_IgnoresOldRemoval(t *testing.T) {
	c, p := Config{Log: slog.New(slog.DiscardHandler)}, newPlan()
	mustDeclare(t, p, 9, "a:up")
	for _, revision := range []uint64{5, 10} {
		removal := wire.Revision{Revision: revision, Marker: true, Header: map[string][]string{wire.HeaderCEType: {wire.EventHiveDeclared}}}
		if applied := c.applyUpdate(p, runtime.Sight{Revision: removal}); applied != (revision > 9) {
			t.Errorf("removal at revision %d: applied %t", revision, applied)
		}
	}
}
