package plan

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// restoredAt adds the mark of a restore to a declaration whose backup ended at the given revision.
func restoredAt(record []byte, revision uint64, accepted bool) []byte {
	return fmt.Appendf(record[:len(record)-1:len(record)-1], `,"restored":{"id":"r","revision":%d,"accepted":%t}}`, revision, accepted)
}

// holds describes the held agents.
func (s *scenario) holds() string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(s.held)) {
		all = append(all, name+" would "+s.held[name])
	}
	return strings.Join(all, ", ")
}

func (s *scenario) restoreTo(t *testing.T, revision uint64, record []byte, accepted bool) {
	t.Helper()
	if err := s.SetDeclaration(revision, restoredAt(record, 5, accepted), start); err != nil {
		t.Fatal(err)
	}
}

func TestRestored_HoldsUntilAccepted(t *testing.T) {
	for restored, want := range map[string]string{
		"a:up:1 b:destroyed":      "",
		"a:up:1":                  "",
		"a:destroyed b:destroyed": "a would be destroyed",
		"a:offline:1":             "a would be offline",
		"a:up:2":                  "a would get another config",
		"b:up":                    "a would be undeclared, b would be up",
		"a:up:1 c:up":             "c would be up",
	} {
		s := &scenario{newPlan(), start}
		mustDeclare(t, s.Plan, 9, "a:up:1 b:destroyed")
		s.applyDue()
		for revision := range uint64(2) {
			if s.restoreTo(t, 6+revision, declared(restored), false); s.holds() != want || s.applyDue() != "" {
				t.Errorf("%s: holds %q, want %q", restored, s.holds(), want)
			}
			s.Prune()
		}
		report := s.StartReport("", s.now)
		for name, a := range report.Agents {
			if isHeld := strings.Contains(want, name+" would"); a.Held != isHeld || strings.Contains(a.Error, "muster declare accept h") != isHeld {
				t.Errorf("%s: %s is reported as %+v", restored, name, a)
			}
		}
		if s.restoreTo(t, 8, declared(restored), true); s.holds() != "" {
			t.Errorf("%s is not applied after it was accepted: %s", restored, s.holds())
		}
	}
}

func TestRestored_HoldsOnlyTheAgentsThatDiffer(t *testing.T) {
	s := &scenario{newPlan(), start}
	mustDeclare(t, s.Plan, 9, "a:up b:up")
	s.applyDue()
	s.restoreTo(t, 6, declared("a:destroyed b:up"), false)
	if s.restoreTo(t, 7, declared("a:destroyed b:offline"), false); s.applyDue() != "b:offline" {
		t.Error("a later change to the other agent was not applied")
	}
	restarted := &scenario{newPlan(), start}
	restarted.Restore(Saved{Revision: s.revision, Record: s.lastRecord, Agents: s.checkpoints()})
	restarted.restoreTo(t, 8, declared("a:destroyed b:paused"), false)
	if got := restarted.applyDue(); got != "a:up b:paused" || restarted.holds() != "a would be destroyed" {
		t.Errorf("after a restart, the hive applies %q and holds %q", got, restarted.holds())
	}
}

func TestRestored_OnlyItsAppReleasesAnAppsAgent(t *testing.T) {
	for restore, want := range map[string]string{"r": "", "earlier": "a would " + heldByApp} {
		for _, accepted := range []bool{false, true} {
			s := &scenario{newPlan(), start}
			mustDeclare(t, s.Plan, 9, "a:up:1")
			record := fmt.Appendf(nil, `{"agents":{"a":{"state":"up","config":{"muster_app":{"version":2,"restore":%q}}}}}`, restore)
			if s.restoreTo(t, 6, record, accepted); s.holds() != want {
				t.Errorf("a version from after the restore %q: holds %q", restore, s.holds())
			}
		}
	}
}

func TestRestored_HoldsOnlyOnce(t *testing.T) {
	s := &scenario{newPlan(), start}
	mustDeclare(t, s.Plan, 9, "a:up")
	for i, agents := range []string{"a:up", "a:destroyed"} {
		if s.restoreTo(t, uint64(6+i), declared(agents), false); s.holds() != "" {
			t.Errorf("%s: holds %q", agents, s.holds())
		}
	}
}

func TestRestored_WithoutPreviousDeclaration(t *testing.T) {
	withAgent := runnerPlan()
	withAgent.Adopt("a", 9, start)
	for p, want := range map[*Plan]bool{runnerPlan(): false, withAgent: true, newPlan(): true} {
		s := &scenario{p, start}
		if s.restoreTo(t, 6, declared("a:destroyed"), false); (s.holds() != "") != want || want && s.applyDue() != "" {
			t.Errorf("runner %t with %d agents: holds %q", p.opts.HasRunner, len(p.agents), s.holds())
		}
	}
}

// After the restore an operator creates the agent again, over the tombstone in the backup. The hive
// destroys its agent only if that is the one that the tombstone is for.
func TestRestored_CreateKeepsNewerData(t *testing.T) {
	for dataRevision, want := range map[uint64]string{4: "a:destroyed", 6: ""} {
		s := &scenario{newPlan(), start}
		mustDeclare(t, s.Plan, dataRevision, "a:up")
		s.applyDue()
		record := []byte(`{"agents":{"a":{"state":"up","replaces":7}}}`)
		if s.restoreTo(t, 8, record, false); (s.holds() != "") != (want != "") || s.applyDue() != "" {
			t.Errorf("data of revision %d: holds %q", dataRevision, s.holds())
		}
		if s.restoreTo(t, 9, record, true); s.applyDue() != want {
			t.Errorf("data of revision %d: want %q", dataRevision, want)
		}
	}
}
