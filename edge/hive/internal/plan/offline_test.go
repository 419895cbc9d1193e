package plan

import (
	"testing"
	"time"

	"muster/wire"
)

func TestOffline_StopsStartedAgentsThatTheLiveDeclarationOmits(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		s := &scenario{runnerPlan(), start}
		s.Adopt("ran", 5, start)
		if err := s.SetCachedDeclaration(5, declared("kept:up moved:up ran:up old:destroyed")); err != nil {
			t.Fatal(err)
		}
		if did := s.applyDue(); did != "kept:up moved:up ran:up" || !s.report(start).FromStore {
			t.Errorf("the cached declaration applies %q", did)
		}
		want := "moved:offline"
		if saved := s.startedOffline; restarts {
			s.Plan, want = runnerPlan(), "kept:up moved:offline"
			s.restoreOffline(saved)
			s.Adopt("ran", 5, start)
		}
		mustDeclare(t, s.Plan, 6, "kept:up")
		if did := s.applyDue(); did != want || len(s.startedOffline) > 0 || s.report(start).FromStore || reports(s.Plan) != "kept:unknown ran:unknown" {
			t.Errorf("restarts %t: applies %q, reports %s, still tracks %v", restarts, did, reports(s.Plan), s.startedOffline)
		}
	}
}

// The agent was recreated after revision 7. The data on the host is destroyed only if its state
// file has an earlier revision, whatever the cache and the report say.
func TestOffline_DistinguishesAnAgentFromItsPredecessor(t *testing.T) {
	for revision, want := range map[uint64]string{5: "a:destroyed", 8: ""} {
		s := &scenario{runnerPlan(), start}
		s.Adopt("a", revision, time.Time{})
		if err := s.SetCachedDeclaration(5, declared("a:up")); err != nil {
			t.Fatal(err)
		}
		s.applyDue()
		s.LoadLastReport(wire.Report{Before: map[string]uint64{"a": 5}})
		if err := s.SetDeclaration(8, []byte(`{"agents":{"a":{"state":"up","replaces":7}}}`), start); err != nil || s.applyDue() != want {
			t.Errorf("state file at revision %d: the hive does not apply %q, %v", revision, want, err)
		}
	}
}
