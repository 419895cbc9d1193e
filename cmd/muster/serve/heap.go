package serve

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// headroom is by how many bytes the heap may grow between collections.
const headroom = 40 << 20

// gcPercent lets the heap of a process that holds next to nothing grow to three times that: a tenth of its time for a few megabytes.
// One that remembers a large fleet would pay a hundred megabytes for the same.
func gcPercent(live uint64) int { return int(min(max(100*headroom/(live+1), 50), 200)) }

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
