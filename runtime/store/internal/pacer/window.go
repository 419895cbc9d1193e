package pacer

import "time"

// Bounds of the number of writes in flight.
const (
	minWindow     = 8
	initialWindow = 16
	maxWindow     = 1024
)

// maxServerWait is how long a write should wait behind other writes at the server. It is well below
// the 600 ms after which a write counts as unacknowledged and is sent again.
const maxServerWait = 150 * time.Millisecond

// window is an adaptive limit on the writes in flight. No fixed limit would do: a disk may store 50
// or 50,000 writes a second. The window holds as many writes as the server completes in one unloaded
// round trip plus maxServerWait. That keeps the server busy without a long queue.
type window struct {
	limit    int           // 0 until the first observation
	unloaded time.Duration // duration of the latest write that had at most minWindow writes in flight
}

func (w *window) size() int {
	if w.limit == 0 {
		return initialWindow
	}
	return w.limit
}

// observe adjusts the window after a stored write that took the given time, and was sent with load writes
// in flight. The window grows only while it is in use, and at most doubles per round trip.
func (w *window) observe(load int, took time.Duration) {
	if load <= minWindow {
		w.unloaded = took
	}
	allowed := w.unloaded + maxServerWait
	fits := int(min(float64(load)*float64(allowed)/float64(max(took, 1)), maxWindow))
	if took > allowed {
		w.shrink(fits)
	} else {
		w.limit = max(w.size(), min(fits, 2*load))
	}
}

// withoutOtherBatch returns the duration of a batch on a single server, less the fixed cost of the batch
// before it. On a slow disk that cost exceeds maxServerWait, and smaller batches would not reduce it.
func (w *window) withoutOtherBatch(load int, took time.Duration) time.Duration {
	if load <= minWindow {
		return took
	}
	return max(took-w.unloaded, took/2)
}

// shrink lowers the window to limit, unless it is smaller already.
func (w *window) shrink(limit int) { w.limit = max(min(w.size(), limit), minWindow) }
