package store

import (
	"slices"
	"time"

	"muster/wire"
)

// This file bounds the time that one group spends in the changes of a [Codec.Isolated] store. Without a
// bound, a long queue of slow changes would outlast their deadlines, and none would be stored.

// groupTime is the time after which a group takes no further change.
const groupTime = 100 * time.Millisecond

// timeSlice is the state of the group that is being committed.
type timeSlice[D any] struct {
	began    time.Time
	deferred []*waiter[D] // they were selected for the group, and go back to the queue
}

// begin reports whether the group's changes run for the first time. Only then may the group be cut, because
// a later run may be of a part of it.
func (t *timeSlice[D]) begin() bool {
	isFirst := t.began.IsZero()
	if isFirst {
		t.began = time.Now()
	}
	return isFirst
}

// cut removes the waiters whose changes have not run from the group.
func (t *timeSlice[D]) cut(rest []*waiter[D]) {
	for _, w := range rest {
		if w.stage.CompareAndSwap(stageGrouped, stageQueued) {
			t.deferred = append(t.deferred, w)
		}
	}
}

// endSlice returns the deferred waiters to the queue, behind those of other users, who would otherwise wait
// for a whole backlog. It refuses those that the next group could not store in time.
func (q *keyQueue[D]) endSlice() {
	slice := q.slice
	q.slice = timeSlice[D]{}
	if len(slice.deferred) == 0 {
		return
	}

	user := slice.deferred[0].origin.By
	needed := time.Since(slice.began) * 3 / 2
	for _, w := range slice.deferred {
		w.throttled.Store(true)
		if deadline, ok := w.ctx.Deadline(); ok && time.Until(deadline) < needed {
			w.finish(Result[D]{}, errKeyBusy())
		}
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	var others, same []*waiter[D]
	for _, w := range q.waiting {
		if w.origin.By == user {
			same = append(same, w)
		} else {
			others = append(others, w)
		}
	}
	q.waiting = slices.Concat(others, slice.deferred, same)
}

func errKeyBusy() *wire.Error {
	return wire.Errorf(wire.Busy, "requests for this key arrive faster than its handler runs; try again").With("outcome", wire.NotApplied)
}
