package main

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"muster/fn"
	"muster/fn/fntest"
	"muster/wire"
)

// newPool returns a runner with the pool "racks", which has three addresses.
func newPool(t *testing.T) *fntest.Runner[Pool] {
	r := fntest.New(t, function())
	if _, err := fntest.Call[Create](r, "create", "racks", Create{netip.MustParsePrefix("10.0.0.0/30")}); err != nil {
		t.Fatal(err)
	}
	return r
}

func hasLease(r *fntest.Runner[Pool], owner string) bool {
	pool, _ := r.Record("racks")
	return pool.Leases[owner].IsValid()
}

func TestOwnersGetDistinctAddresses(t *testing.T) {
	r := newPool(t)
	for _, step := range []struct{ owner, want string }{{"a", "10.0.0.1"}, {"b", "10.0.0.2"}, {"a", "10.0.0.1"}, {"c", "10.0.0.3"}} {
		if lease, err := fntest.Call[Lease](r, "allocate", "racks", Allocate{Owner: step.owner}); err != nil || lease.Address.String() != step.want {
			t.Errorf("%s got %v, %v; want %s", step.owner, lease.Address, err, step.want)
		}
	}
	if _, err := fntest.Call[Lease](r, "allocate", "racks", Allocate{Owner: "d"}); !errors.Is(err, errFull) {
		t.Errorf("a full pool returned %v", err)
	}
	if _, err := fntest.Call[Lease](r, "allocate", "other", Allocate{Owner: "d"}); !errors.Is(err, errNoPool) {
		t.Errorf("a missing pool returned %v", err)
	}
	if _, err := fntest.Call[Create](r, "create", "racks", Create{netip.MustParsePrefix("10.9.0.0/24")}); !errors.Is(err, errExists) {
		t.Errorf("changing the prefix returned %v", err)
	}
}

func TestLeaseExpiresUnlessRenewed(t *testing.T) {
	r := newPool(t)
	for range 3 {
		if _, err := fntest.Call[Lease](r, "allocate", "racks", Allocate{Owner: "a", Seconds: 60}); err != nil {
			t.Fatal(err)
		}
		if r.Advance(59 * time.Second); !hasLease(r, "a") {
			t.Fatal("the lease expired early")
		}
	}
	if r.Advance(time.Second); hasLease(r, "a") {
		t.Error("the lease did not expire")
	}
}

func TestRackHasAnAddressFromItsJoinToItsReset(t *testing.T) {
	r := newPool(t)
	starting, completed := &wire.RackRecord{State: "starting"}, &wire.RackRecord{State: "completed"}
	for i, step := range []struct {
		before, after *wire.RackRecord
		want          bool
	}{{nil, starting, false}, {starting, completed, true}, {completed, completed, true}, {completed, nil, false}} {
		if fntest.Event(r, fn.Racks, "r1", step.before, step.after); hasLease(r, "r1") != step.want {
			t.Errorf("after event %d, having a lease is not %t", i, step.want)
		}
	}
}
