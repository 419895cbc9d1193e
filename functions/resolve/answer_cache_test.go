package resolve

import (
	"errors"
	"testing"
	"time"
	"unsafe"

	"muster/functions/resolve/machine"
	"muster/runtime"
	"muster/wire"
)

// leasedView returns a view with one lease per name, each written at time stored with a one-minute
// TTL.
func leasedView(stored time.Time, names ...string) view {
	v := view{service: "mgs", record: &runtime.Item[*machine.Record]{Key: "mgs", Revision: 7, Value: &machine.Record{Source: leaseSource}}}
	for _, name := range names {
		l, err := machine.DecodeLease([]byte(`{"address":"[fd00::1]:80","lease":"token","ttl":"1m"}`))
		if err != nil {
			panic(err)
		}
		v.leases = append(v.leases, runtime.Item[*machine.Lease]{Key: "mgs." + name, Revision: 3, Stored: stored, Value: l})
	}
	return v
}

var leaseSource = &wire.Source{Leases: &struct{}{}}

// setBack returns t with its wall clock set back by seconds and its monotonic reading unchanged.
func setBack(t time.Time, seconds uint64) time.Time {
	const wallSeconds = 30                                   // bit offset of the seconds in time.Time's wall field
	*(*uint64)(unsafe.Pointer(&t)) -= seconds << wallSeconds //nolint:gosec // package time cannot construct such a value
	return t
}

// A cached answer is reused only while it equals what Evaluate would return.
func TestAnswerCache_MatchesEvaluate(t *testing.T) {
	now := time.Now()
	v := leasedView(now, "a")
	f := &function{}
	first, err := f.answerFor(v, machine.Staleness{}, now)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := f.answerFor(v, machine.Staleness{}, now.Add(999*time.Microsecond)); err != nil || again != first {
		t.Errorf("the answer was recomputed within a millisecond, %v", err)
	}
	other := v
	other.leases = leasedView(now, "a", "b").leases
	for name, c := range map[string]struct {
		v   view
		d   machine.Staleness
		now time.Time
	}{
		"a millisecond later":                     {v, machine.Staleness{}, now.Add(time.Millisecond)},
		"wall clock set back by the elapsed time": {v, machine.Staleness{}, setBack(now.Add(10*time.Second), 10)},
		"another lease":                           {other, machine.Staleness{}, now},
		"a stale view":                            {v, machine.Staleness{Why: errors.New("cut off"), Since: now.Add(-time.Second)}, now},
	} {
		f := &function{}
		if _, err := f.answerFor(v, machine.Staleness{}, now); err != nil {
			t.Fatal(err)
		}
		want, wantErr := machine.Evaluate(c.v.snapshot(), c.d, c.now)
		got, err := f.answerFor(c.v, c.d, c.now)
		if err != nil || wantErr != nil || string(got.json) != string(want.AppendJSON(nil)) {
			t.Errorf("%s: %s, %v; Evaluate returns %s, %v", name, got.json, err, want.AppendJSON(nil), wantErr)
		}
	}
}
