package index

import (
	"testing"
	"time"
)

// Background passes, which slow down writers, stay rare when nothing calls Sync.
func TestPassDue_PassesPerMinute(t *testing.T) {
	type writes struct{ perSecond, atRest uint64 }
	for w, want := range map[writes]int{{0, 0}: 0, {10, 0}: 20, {2000, 0}: 2, {2000, 2000}: 20, {50_000, 2000}: 2} {
		now := Extent{Asked: time.Unix(0, 0)}
		x, passes := &Index{AtRest: w.atRest, synced: now}, 0
		for range time.Minute / checkInterval {
			before := now
			now.Asked, now.Last = now.Asked.Add(checkInterval), now.Last+w.perSecond/uint64(time.Second/checkInterval)
			if x.passDue(before, now) {
				x.synced = now
				passes++
			}
		}
		if passes != want || x.synced != now {
			t.Errorf("writes %+v: %d passes, want %d; synced to %v", w, passes, want, x.synced)
		}
	}
}
