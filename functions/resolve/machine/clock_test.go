package machine

import (
	"testing"
	"time"
	"unsafe"

	"muster/wire"
)

// stepWallClock returns t with its wall clock shifted by seconds and its monotonic reading
// unchanged.
func stepWallClock(t time.Time, seconds int64) time.Time {
	const wallSeconds = 30                                           // bit offset of the seconds in time.Time's wall field
	*(*uint64)(unsafe.Pointer(&t)) += uint64(seconds) << wallSeconds //nolint:gosec // package time cannot construct such a value
	return t
}

// A lease's lifetime does not depend on wall clocks: neither on a step of this replica's clock,
// before or after the lease is stored, nor on the clock of the replica that stored it.
func TestLeaseLifetimeIgnoresWallClocks(t *testing.T) {
	const hour = 3600
	if there := stepWallClock(start, hour); there.Unix() != start.Unix()+hour || !start.Equal(there.Round(0).Add(-time.Hour)) || there.Sub(start) != 0 {
		t.Fatalf("stepWallClock does not work with this Go release: %v from %v", there, start)
	}
	for _, set := range []int64{0, hour, -hour, 10 * 365 * 24 * hour} {
		for _, written := range []int64{0, hour, -hour} {
			l := leased("a", 0, 10)
			l.Value.ExpiresAt = at(10).Add(time.Duration(written) * time.Second).UTC()
			snapshot := Snapshot{Service: "mgs", Record: recorded(leasesSource, nil), Leases: []Item[*Lease]{l}}
			for after, want := range map[float64]int{0.1: 1, 9.9: 1, 10: 0, 4000: 0} {
				now := stepWallClock(at(after), set)
				a, err := Evaluate(snapshot, Staleness{}, now)
				if err != nil || (a.Status == wire.StatusFresh) != (want == 1) {
					t.Errorf("clock set by %d s, %v s after it was stored: %s, %v", set, after, a.Status, err)
				}
				if over := (&LatestProbe{Open: RenewalWindow{lastProbe: now, openedAt: start}}).Expired(l, 3, now); over != (want == 0) {
					t.Errorf("clock set by %d s, %v s after it was stored: expired is %t", set, after, over)
				}
				if want == 1 && a.Backends[0].ExpiresAt.Sub(now.Round(0)).Round(time.Millisecond) != at(10).Sub(at(after)).Round(time.Millisecond) {
					t.Errorf("clock set by %d s to %v: the reported expiry is %v", set, now, a.Backends[0].ExpiresAt)
				}
			}
		}
	}
}
