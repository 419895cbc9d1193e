package builtin

import (
	"slices"
	"testing"

	"muster/runtime"
	"muster/wire"
)

// Triggers for a function that is not known to take any are buried, even while it only does not run.
func TestTriggerable_AreAllThatChangeState(t *testing.T) {
	for _, fn := range Values() {
		changes := slices.ContainsFunc(fn.Ops, func(o runtime.Op) bool { return o.Triggerable() })
		if changes == wire.IsStray(wire.TriggerSubject(fn.Name, "op")) {
			t.Errorf("%s changes state: %v; wire.Triggerable has %v", fn.Name, changes, wire.Triggerable())
		}
	}
}
