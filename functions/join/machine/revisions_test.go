package machine

import (
	"testing"
	"time"
)

// The coordinator has one more ack at each look, and takes three seconds for all.
func TestMembers_AddingOneTo31TakesAtMost12Revisions(t *testing.T) {
	all := sledsNamed("s01..s32")
	w := joinedSimulation(t, ByJoin, 31, all...)
	before := len(w.older)
	if _, err := w.members(all)(); err != nil {
		t.Fatal(err)
	}
	for range 50 {
		w.coordinateAll()
		w.inFlight = w.inFlight[:min(len(w.inFlight), 1)]
		w.deliverAll()
		w.sendRequests(1, w.rec)
		w.deliverAll()
		w.write(1)
		w.now = w.now.Add(100 * time.Millisecond)
	}
	revisions := len(w.older) - before
	t.Logf("%d revisions", revisions)
	if revisions > 12 || w.rec.Change != nil || len(w.rec.Sleds) != len(all) {
		t.Errorf("%d sleds, and under way: %q", len(w.rec.Sleds), w.rec.ChangeInProgress())
	}
}
