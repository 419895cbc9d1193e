package host

import (
	"container/heap"
	"time"
)

// waiting is a timer in memory. Its request stays in the bucket.
type waiting struct {
	key string // in the bucket
	due int64  // Unix time in milliseconds

	// These fields describe this replica's attempts to fire the timer.
	failures    int
	failingFrom int64 // Unix time in seconds of the first failure

	index int // in timerQueue.byDue
}

// timerQueue is a priority queue of timers, with at most one for each key. The zero value is empty.
type timerQueue struct {
	byKey map[string]*waiting
	byDue timerHeap
}

// put adds w, and removes any other timer with its key.
func (q *timerQueue) put(w *waiting) {
	if q.byKey == nil {
		q.byKey = map[string]*waiting{}
	}
	q.remove(w.key)
	q.byKey[w.key] = w
	heap.Push(&q.byDue, w)
}

func (q *timerQueue) remove(key string) {
	if w := q.byKey[key]; w != nil {
		delete(q.byKey, key)
		heap.Remove(&q.byDue, w.index)
	}
}

// popDue removes the earliest timer if it is due by now. Otherwise it returns nil and the time until
// one is due, or limit if that is shorter.
func (q *timerQueue) popDue(now time.Time, limit time.Duration) (*waiting, time.Duration) {
	if len(q.byDue) == 0 {
		return nil, limit
	}
	w := q.byDue[0]
	if wait := time.UnixMilli(w.due).Sub(now); wait > 0 {
		return nil, min(wait, limit)
	}
	q.remove(w.key)
	return w, 0
}

// timerHeap implements [heap.Interface].
type timerHeap []*waiting

func (h timerHeap) Len() int           { return len(h) }
func (h timerHeap) Less(i, j int) bool { return h[i].due < h[j].due }

func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *timerHeap) Push(x any) {
	w := x.(*waiting)
	w.index, *h = len(*h), append(*h, w)
}

func (h *timerHeap) Pop() any {
	last := len(*h) - 1
	w := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return w
}
