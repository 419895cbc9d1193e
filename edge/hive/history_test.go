package hive

import (
	"fmt"
	"strings"
	"testing"

	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

func replacing(revision uint64) []byte {
	return fmt.Appendf(nil, `{"agents":{"a":{"state":"up","replaces":%d}}}`, revision)
}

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
				err := s.setDeclaration(d.revision, replacing(d.replaces))
				if did := s.applyDue(); err != nil || strings.Contains(did, "destroyed") {
					t.Errorf("%s, by %s: revision %d does %q, %v", name, evidence, d.revision, did, err)
				}
			}
			for _, d := range seen {
				follow(d)
			}
			if old := s.plan; evidence != "memory" {
				if s.plan = runnerPlan(); evidence == "store" {
					s.restore(savedState{Agents: old.checkpoints()})
				}
				if s.adopt("a", 1, start); evidence == "report" {
					s.loadLastReport(old.report(start))
				}
			}
			follow(declaration{30, 20})
			if err := s.setDeclaration(32, replacing(31)); err != nil || s.applyDue() != "a:destroyed" {
				t.Errorf("%s, by %s: a real predecessor is not destroyed, %v", name, evidence, err)
			}
		}
	}
}

func TestReplaces_StoreOfAnOlderRelease(t *testing.T) {
	for revision, offline := range map[uint64]string{3: "a:up", 25: ""} {
		s := &scenario{runnerPlan(), start}
		s.restore(savedState{Revision: revision, Record: string(replacing(20))})
		s.adopt("a", 3, start)
		if err := s.setCachedDeclaration(revision, replacing(20)); err != nil || s.applyDue() != offline {
			t.Errorf("cached at %d: an offline start does not do %q, %v", revision, offline, err)
		}
		s.loadLastReport(wire.Report{WantedRevision: revision, Agents: map[string]wire.ReportAgent{"a": {State: wire.Up}}})
		if err := s.setDeclaration(30, replacing(20)); err != nil || s.agents["a"].goal() != wire.Up {
			t.Errorf("cached at %d: the goal is %q, %v", revision, s.agents["a"].goal(), err)
		}
	}
}

func TestReplaces_IsCheckedAgainstTheHistory(t *testing.T) {
	for name, c := range map[string]struct {
		past pastRevision
		want string
	}{
		"created over a tombstone":         {pastRevision{20, declared("a:destroyed"), 1}, "a:destroyed"},
		"destroyed and created in a write": {pastRevision{20, replacing(2), 1}, "a:destroyed"},
		"older than the history":           {pastRevision{21, replacing(20), store.KeptRevisions - 1}, ""},
		"another hive's revision":          {pastRevision{21, replacing(20), 1}, ""},
		"already there at that revision":   {pastRevision{20, replacing(20), 1}, ""},
		"no such agent at that revision":   {pastRevision{20, declared("b:up"), 1}, ""},
	} {
		p := reconciled(t, "a:up")
		p.verifiesHistory = true
		for _, revision := range []uint64{300, 301} {
			if err := p.setDeclaration(revision, replacing(20)); err != nil || startDue(p, start) != "" || reports(p) != "a:unknown" {
				t.Errorf("%s: the agent does not wait: %s, %v", name, reports(p), err)
			}
		}
		p.verify(p.nextUnverified(), c.past)
		if got := startDue(p, start); got != c.want {
			t.Errorf("%s: does %q, want %q", name, got, c.want)
		}
	}
}

// The hive has no store and is down while the record is copied, so only the history can tell.
func TestHive_IgnoresACopiedReplaces(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		b, h := openBuckets(t, node.URL()), run(t, node.URL())
		last := b.declare("h1", declared("a:up"))
		b.waitForReport(last, "a:up")
		h.stop()
		for copied := last + 3; last <= copied; {
			last = b.declare("h1", replacing(copied))
		}
		h = run(t, node.URL())
		b.waitForReport(last, "a:up")
		h.expectCalls("a up")

		b.waitForReport(b.declare("h1", replacing(b.declare("h2", declared("b:up")))), "a:up")
		h.expectCalls("")
	})
}

// The hive is down until the revision that "replaces" names has left the history.
func TestHive_KeepsDataInDoubt(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		node := natstest.Start(t)
		b, h := openBuckets(t, node.URL()), run(t, node.URL())
		last := b.declare("h1", declared("a:up"))
		b.waitForReport(last, "a:up")
		h.stop()
		copied := last + 3
		for last <= copied+store.KeptRevisions {
			last = b.declare("h1", replacing(copied))
		}
		h = run(t, node.URL())
		b.waitForReport(last, "a:up")
		h.expectCalls("a up")
		if report, err := b.reported.Get(t.Context(), "h1"); err != nil || !strings.Contains(string(report.Value()), `"notice":"its data was kept`) {
			t.Errorf("the report has no notice: %v", err)
		}
	})
}
