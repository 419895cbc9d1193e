package kv

import (
	"fmt"
	"maps"
	"testing"

	"pgregory.net/rapid"

	"muster/internal/testing/property"
)

func TestRemovals(t *testing.T) {
	r := newRemovals(300, 300)
	explain := func(messages, last uint64, ok bool, candidates int) {
		t.Helper()
		got, keys := r.explain(messages, last)
		if got != ok || len(keys) != candidates {
			t.Fatalf("explain(%d, %d): %t, %v, want %t and %d keys", messages, last, got, keys, ok, candidates)
		}
	}
	explain(300, 300, true, 0)
	r.record("k", 301, false)
	explain(301, 301, true, 0)
	r.record("k", 302, false)
	explain(301, 302, false, 1) // one was lost: k may be full
	if r.markFull("k", 301, 301) {
		t.Fatal("markFull accepted outdated stream info")
	}
	r.record("k", 303, false)
	if !r.markFull("k", 301, 303) {
		t.Fatal("markFull rejected current stream info")
	}
	explain(301, 303, true, 0) // the accounting restarted here
	r.record("k", 304, false)
	explain(301, 304, true, 0)
	explain(301, 303, true, 0) // outdated stream info
	r.record("k", 305, false)
	r.record("other", 306, false)
	explain(302, 306, true, 0)  // two writes, one eviction
	explain(301, 306, false, 0) // a purge, possibly of k, which stops counting as full
	r.record("k", 307, false)
	explain(302, 307, true, 0)
	r.record("k", 308, false)
	explain(302, 308, false, 1)
	r.markFull("k", 302, 308)
	r.record("k", 309, true) // k's purge removes its earlier revisions
	r.record("k", 310, false)
	explain(304, 310, true, 0)
}

// For any sequence of operations, a removal that produced no message is never reported as
// explained.
func TestRemovals_SilentRemovalsAreNeverExplained(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		const depth = 3
		held := map[string]uint64{}
		last, hidden := uint64(0), map[string]bool{} // keys purged without a message, and not written since
		messages := func() (n uint64) {
			for _, c := range held {
				n += c
			}
			return n
		}
		r := newRemovals(0, 0)
		key := rapid.SampledFrom([]string{"a", "b", "c"})
		for range 60 {
			switch k := key.Draw(t, "key"); rapid.IntRange(0, 9).Draw(t, "do") {
			default:
				last++
				held[k] = min(held[k]+1, depth)
				r.record(k, last, false)
				delete(hidden, k)
			case 0:
				if held[k] > 0 {
					hidden[k] = true
				}
				delete(held, k)
			case 1, 2:
				before := fmt.Sprint(maps.Clone(held))
				ok, candidates := r.explain(messages(), last)
				if ok && len(hidden) > 0 {
					t.Fatalf("explained, with %s at %d", before, last)
				}
				clear(hidden)
				for _, k := range candidates {
					if held[k] == depth && r.markFull(k, messages(), last) {
						clear(hidden)
					}
				}
			}
		}
	})
}
