package index

import (
	"testing"
	"time"
)

// What writers pay for an index that nobody asks.
func TestDue_PassesInAMinute(t *testing.T) {
	type writes struct{ perSecond, atRest uint64 }
	for w, want := range map[writes]int{{0, 0}: 0, {10, 0}: 20, {2000, 0}: 2, {2000, 2000}: 20, {50_000, 2000}: 2} {
		now := Extent{Asked: time.Unix(0, 0)}
		x, passes := &Index{AtRest: w.atRest, reached: now}, 0
		for range time.Minute / lookEvery {
			before := now
			now.Asked, now.Last = now.Asked.Add(lookEvery), now.Last+w.perSecond/uint64(time.Second/lookEvery)
			if x.due(before, now) {
				x.reached = now
				passes++
			}
		}
		if passes != want || x.reached != now {
			t.Errorf("writes %+v: %d passes, want %d; it reaches %v", w, passes, want, x.reached)
		}
	}
}
