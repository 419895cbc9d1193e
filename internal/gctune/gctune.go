// Package gctune adjusts the garbage collector's target percentage (GOGC) to the size of the live heap.
// With a small heap, a high percentage saves about a tenth of the CPU time for a few megabytes. In
// a process that caches a large fleet, the same percentage would cost about 100 MB.
package gctune

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

// Bounds on the headroom, the number of bytes by which the heap may grow between collections.
const (
	minHeadroom = 26 << 20
	maxHeadroom = 40 << 20
)

// gcPercent returns the GOGC value for a live heap of the given size in bytes. It aims for a
// headroom of twice the live heap, clamped to the bounds above. It never returns less than 50, so
// the headroom exceeds maxHeadroom once the live heap is larger than 80 MiB.
func gcPercent(live uint64) int {
	live = max(live, 4<<20)                                                  // the Go runtime's minimum heap size
	return int(max(min(max(2*live, minHeadroom), maxHeadroom)*100/live, 50)) //nolint:gosec // 650 at most
}

// Start starts adjusting GOGC after every collection, for the life of the process.
var Start = sync.OnceFunc(func() { tuneGC(0) })

// tuneGC sets GOGC for the current live heap and schedules itself to run after the next collection.
func tuneGC(previousPercent int) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	percent := gcPercent(live[0].Value.Uint64())
	if percent != previousPercent {
		debug.SetGCPercent(percent)
	}
	runtime.AddCleanup(new(*byte), tuneGC, percent) // the object is unreachable, so the next collection runs the cleanup
}
