package resolve

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"muster/functions/resolve/machine"
	"muster/runtime/store"
	"muster/wire"
)

// A probe needs at least as much space as the largest renewal, so a bucket that rejects the renewal
// also rejects the probe.
func TestProbe_IsAsLargeAsTheLargestRenewal(t *testing.T) {
	now, name := time.Now(), strings.Repeat("n", 64)
	l := &machine.Lease{
		Address: strings.Repeat("a", 253) + ":65535", Lease: name, TTL: (machine.MaxTTL - 1).String(), ExpiresAt: now.Add(123456789), Under: math.MaxUint64,
	}
	memory := store.NewMemory(wire.BucketBackends)
	held := store.New(memory, leaseCodec, store.Config{})
	from := store.Origin{RequestID: name, Digest: strings.Repeat("d", 64), MemoKey: wire.IdempotencyKey("heartbeat", []string{name, name}, name)}
	if _, err := held.Update(t.Context(), name+"."+name, from, func(doc *machine.Lease, _ uint64) (bool, error) {
		*doc = *l
		return true, nil
	}); err != nil {
		t.Fatal(err)
	}
	size := 0
	for _, key := range []string{name + "." + name, from.MemoKey} {
		r, err := memory.Last(t.Context(), key)
		if err != nil || r.Absent() {
			t.Fatalf("%s is missing: %v", key, err)
		}
		size += len(wire.KeySubject(wire.BucketBackends, key)) + len(r.Value) + 300 // headers, and what the server adds
		for name, values := range r.Header {
			size += len(name) + len(values[0])
		}
	}
	e, _ := machine.NewExpirer(now, 0).Reconcile(machine.Leases{All: slices.Values([]machine.Item[*machine.Lease]{{Key: "a.b", Value: l, Stored: now}}), Now: now})
	if probe := e.NextProbe(nil, now, now); size > len(probe.Value) {
		t.Errorf("a renewal takes up to %d bytes, a probe %d", size, len(probe.Value))
	}
}
