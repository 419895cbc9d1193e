package zone

import (
	"fmt"
	"testing"

	"muster/functions/resolve/machine"
	"muster/internal/agentconfig"
	"muster/wire"
)

func TestTable_WeightIsOneWhereAPriorityHasNoWeights(t *testing.T) {
	cases := []struct{ priority, weight, want uint16 }{{0, 0, 1}, {10, 0, 0}, {0, 0, 1}, {10, 7, 7}, {20, 0, 1}}
	backends := make([]machine.Backend, len(cases))
	for i, c := range cases {
		backends[i].Backend = wire.Backend{Name: fmt.Sprint("w", i), Address: "10.0.0.5:80", Priority: c.priority, Weight: c.weight}
	}
	table := newTable("web", backends, "muster.")
	for i, c := range cases {
		if got := table.srv[i].weight; got != c.want {
			t.Errorf("priority %d, weight %d: DNS has weight %d, want %d", c.priority, c.weight, got, c.want)
		}
		if backends[i].Weight != c.weight {
			t.Errorf("backend %d was modified, and lookup shares it", i)
		}
	}
}

func TestDefaultDrainExceedsTTL(t *testing.T) {
	if agentconfig.DefaultDrain <= maxTTL {
		t.Errorf("a backend stops %v after deregistration, but clients may cache it for %v", agentconfig.DefaultDrain, maxTTL)
	}
}
