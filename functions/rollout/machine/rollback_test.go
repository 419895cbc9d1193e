package machine

import (
	"testing"

	"muster/wire"
)

// h1 was healthy when an operator changed it, and is dead when h2's failure begins the rollback.
func TestRollback_BeginsWithTheCurrentHealthOfATouchedHive(t *testing.T) {
	w := newWorld(2, Plan{MaxOff: 1, Steps: []string{"1", "100%"}, OnFailure: wire.OnFailureReturn, HealthyFor: second, Deadline: 2 * second})
	passSecond := func(c Condition) {
		w.advanceTime(second)
		w.setCondition(0, c)
		w.setCondition(1, c)
		w.reconcile(noFault)
	}

	for range 6 {
		passSecond(InSync)
	}
	w.changeManually(0)
	passSecond(OutOfSync)

	if w.violated != "" || w.hives[0].Phase != SelectedForRollback {
		t.Errorf("h1 is %q, want it selected for the rollback; violated: %q", w.hives[0].Phase, w.violated)
	}
}
