package machine

import (
	"testing"
	"time"
)

// The coordinator has one more ack at each poll, and takes three seconds to collect all.
func TestMembers_AddingOneTo31TakesAtMost12Revisions(t *testing.T) {
	all := sledsNamed("s01..s32")
	sim := joinedSimulation(t, ByJoin, 31, all...)
	before := len(sim.older)
	if _, err := sim.members(all)(); err != nil {
		t.Fatal(err)
	}
	for range 50 {
		sim.coordinateAll()
		sim.inFlight = sim.inFlight[:min(len(sim.inFlight), 1)]
		sim.deliverAll()
		sim.sendRequests(1, sim.rec)
		sim.deliverAll()
		sim.write(1)
		sim.now = sim.now.Add(100 * time.Millisecond)
	}
	revisions := len(sim.older) - before
	t.Logf("%d revisions", revisions)
	if revisions > 12 || sim.rec.Change != nil || len(sim.rec.Sleds) != len(all) {
		t.Errorf("%d sleds, change in progress: %q", len(sim.rec.Sleds), sim.rec.ChangeInProgress())
	}
}
