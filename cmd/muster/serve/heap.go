package serve

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// By how many bytes the heap may grow between collections.
const (
	leastHeadroom = 26 << 20
	headroom      = 40 << 20
)

// gcPercent lets the heap of a process that holds next to nothing grow to several times that: a tenth of its time for a few megabytes.
// One that remembers a large fleet would pay a hundred megabytes for the same.
func gcPercent(live uint64) int {
	live = max(live, 4<<20)                                                 // Go counts no less
	return int(max(min(max(2*live, leastHeadroom), headroom)*100/live, 50)) //nolint:gosec // 650 at most
}

// paceCollector sets that anew after each collection, for as long as the process runs.
var paceCollector = sync.OnceFunc(func() { pace(0) })

func pace(before int) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	percent := gcPercent(live[0].Value.Uint64())
	if percent != before {
		debug.SetGCPercent(percent)
	}
	runtime.AddCleanup(new(*byte), pace, percent) // garbage that the next collection finds
}
