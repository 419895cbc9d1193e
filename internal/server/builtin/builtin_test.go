package builtin

import (
	"slices"
	"testing"

	"muster/runtime"
	"muster/wire"
)

// The triggers of a function that wire.Triggerable omits are dead-lettered whenever it has no
// consumer, even if it merely has not started yet.
func TestTriggerable_ListsFunctionsThatChangeState(t *testing.T) {
	for _, fn := range Values() {
		changes := slices.ContainsFunc(fn.Ops, func(o runtime.Op) bool { return o.Triggerable() })
		if changes == wire.IsStray(wire.TriggerSubject(fn.Name, "op")) {
			t.Errorf("%s changes state: %v; wire.Triggerable has %v", fn.Name, changes, wire.Triggerable())
		}
	}
}
