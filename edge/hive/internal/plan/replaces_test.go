package plan

import (
	"strings"
	"testing"

	"muster/runtime/store"
	"muster/wire"
)

// Each source of evidence protects the data by itself, without the declaration's history.
func TestReplaces_NeverDestroysALiveAgent(t *testing.T) {
	type declaration struct{ revision, replaces uint64 }
	for name, seen := range map[string][]declaration{
		"copied, passed while the hive ran":      {{3, 20}, {25, 20}},
		"copied, passed while the hive was down": {{3, 20}},
		"put back into a recreated bucket":       {{21, 20}, {1, 20}},
		"old backup restored, then a new one":    {{21, 20}, {10, 5}},
	} {
		for _, evidence := range []string{"memory", "report", "store"} {
			s := &scenario{runnerPlan(), start}
			follow := func(d declaration) {
				err := s.SetDeclaration(d.revision, replacing(d.replaces), start)
				if did := s.applyDue(); err != nil || strings.Contains(did, "destroyed") {
					t.Errorf("%s, by %s: revision %d starts %q, %v", name, evidence, d.revision, did, err)
				}
			}
			for _, d := range seen {
				follow(d)
			}
			if old := s.Plan; evidence != "memory" {
				if s.Plan = runnerPlan(); evidence == "store" {
					s.Restore(Saved{Agents: old.checkpoints()})
				}
				if s.Adopt("a", 1, start); evidence == "report" {
					s.LoadLastReport(old.report(start))
				}
			}
			follow(declaration{30, 20})
			if err := s.SetDeclaration(32, replacing(31), start); err != nil || s.applyDue() != "a:destroyed" {
				t.Errorf("%s, by %s: a real predecessor is not destroyed, %v", name, evidence, err)
			}
		}
	}
}

func TestReplaces_StoreOfAnOlderRelease(t *testing.T) {
	for revision, offline := range map[uint64]string{3: "a:up", 25: ""} {
		s := &scenario{runnerPlan(), start}
		s.Restore(Saved{Revision: revision, Record: string(replacing(20))})
		s.Adopt("a", 3, start)
		if err := s.SetCachedDeclaration(revision, replacing(20)); err != nil || s.applyDue() != offline {
			t.Errorf("cached at %d: an offline start does not apply %q, %v", revision, offline, err)
		}
		s.LoadLastReport(wire.Report{WantedRevision: revision, Agents: map[string]wire.ReportAgent{"a": {State: wire.Up}}})
		if err := s.SetDeclaration(30, replacing(20), start); err != nil || s.agents["a"].goal() != wire.Up {
			t.Errorf("cached at %d: the goal is %q, %v", revision, s.agents["a"].goal(), err)
		}
	}
}

func TestReplaces_IsCheckedAgainstTheHistory(t *testing.T) {
	for name, c := range map[string]struct {
		past PastRevision
		want string
	}{
		"created over a tombstone":         {PastRevision{20, declared("a:destroyed"), 1}, "a:destroyed"},
		"destroyed and created in a write": {PastRevision{20, replacing(2), 1}, "a:destroyed"},
		"older than the history":           {PastRevision{21, replacing(20), store.KeptRevisions - 1}, ""},
		"another hive's revision":          {PastRevision{21, replacing(20), 1}, ""},
		"already there at that revision":   {PastRevision{20, replacing(20), 1}, ""},
		"no such agent at that revision":   {PastRevision{20, declared("b:up"), 1}, ""},
	} {
		p := reconciled(t, "a:up")
		p.verifiesHistory = true
		for _, revision := range []uint64{300, 301} {
			if err := p.SetDeclaration(revision, replacing(20), start); err != nil || startDue(p, start) != "" || reports(p) != "a:unknown" {
				t.Errorf("%s: the agent does not wait: %s, %v", name, reports(p), err)
			}
		}
		p.Verify(p.NextUnverified(), c.past)
		if got := startDue(p, start); got != c.want {
			t.Errorf("%s: starts %q, want %q", name, got, c.want)
		}
	}
}
