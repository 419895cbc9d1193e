package index

import (
	"testing"
	"time"
)

// What writers pay for an index that nobody asks.
func TestDue_PassesInAMinute(t *testing.T) {
	for perSecond, want := range map[uint64]int{0: 0, 10: 20, 2000: 2, 50_000: 2} {
		now := Extent{Asked: time.Unix(0, 0)}
		x, passes := &Index{reached: now}, 0
		for range time.Minute / lookEvery {
			before := now
			now.Asked, now.Last = now.Asked.Add(lookEvery), now.Last+perSecond/uint64(time.Second/lookEvery)
			if x.due(before, now) {
				x.reached = now
				passes++
			}
		}
		if passes != want || x.reached != now {
			t.Errorf("%d writes a second: %d passes, want %d; it reaches %v", perSecond, passes, want, x.reached)
		}
	}
}
