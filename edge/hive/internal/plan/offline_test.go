package plan

import (
	"testing"
	"time"

	"muster/wire"
)

func TestOffline_StopsWhatItStartedAndTheTruthDoesNotName(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		s := &scenario{runnerPlan(), start}
		s.Adopt("ran", 5, start)
		if err := s.SetCachedDeclaration(5, declared("kept:up moved:up ran:up old:destroyed")); err != nil {
			t.Fatal(err)
		}
		if did := s.applyDue(); did != "kept:up moved:up ran:up" || !s.report(start).FromStore {
			t.Errorf("from the store it does %q", did)
		}
		want := "moved:offline"
		if borrowed := s.startedOffline; restarts {
			s.Plan, want = runnerPlan(), "kept:up moved:offline"
			s.restoreOffline(borrowed)
			s.Adopt("ran", 5, start)
		}
		mustDeclare(t, s.Plan, 6, "kept:up")
		if did := s.applyDue(); did != want || len(s.startedOffline) > 0 || s.report(start).FromStore || reports(s.Plan) != "kept:unknown ran:unknown" {
			t.Errorf("restarts %t: it does %q, reports %s, owes %v", restarts, did, reports(s.Plan), s.startedOffline)
		}
	}
}

// The agent was created anew after revision 7. What is here is destroyed only if it is from before, whatever was kept or reported.
func TestOffline_TellsAnAgentFromTheFormerOne(t *testing.T) {
	for noted, want := range map[uint64]string{5: "a:destroyed", 8: ""} {
		s := &scenario{runnerPlan(), start}
		s.Adopt("a", noted, time.Time{})
		if err := s.SetCachedDeclaration(5, declared("a:up")); err != nil {
			t.Fatal(err)
		}
		s.applyDue()
		s.LoadLastReport(wire.Report{Before: map[string]uint64{"a": 5}})
		if err := s.SetDeclaration(8, []byte(`{"agents":{"a":{"state":"up","replaces":7}}}`), start); err != nil || s.applyDue() != want {
			t.Errorf("noted at %d: it does not do %q, %v", noted, want, err)
		}
	}
}
