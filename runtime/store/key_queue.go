package store

import (
	"sync"
	"sync/atomic"
	"time"

	"muster/runtime/backoff"
)

// maxGroup limits the number of changes in one write. Each change can add an idempotency record, and
// the NATS server accepts at most 1,000 messages in an atomic batch.
const maxGroup = 400

// keyQueue holds the waiters of one key. They are committed in groups, one compare-and-set write per
// group and one group at a time. The queue exists only while it has work.
type keyQueue[D any] struct {
	mu       sync.Mutex
	waiting  []*waiter[D]
	arrivals atomic.Uint64 // counts the waiters

	// The fields below need no lock, because only one group is committed at a time.
	slice            timeSlice[D]
	conflicts        int       // number of consecutive conflicts
	conflictRevision uint64    // the dependency argument of the last recordConflict
	conflictSince    time.Time // first of the consecutive conflicts during which no other write completed
}

// enqueue adds w to the queue of key, and starts committing if the queue is new.
func (s *Store[D]) enqueue(key string, w *waiter[D]) {
	s.mu.Lock()
	q, running := s.queues[key]
	if !running {
		q = &keyQueue[D]{}
		s.queues[key] = q
	}
	q.mu.Lock()
	s.mu.Unlock()
	w.queue, w.number = q, q.arrivals.Add(1)
	q.waiting = append(q.waiting, w)
	q.mu.Unlock()
	if !running {
		s.commitNext(key, q)
	}
}

// commitNext starts to commit the next group, if any, and returns without waiting. The completion
// callback continues with the following group.
func (s *Store[D]) commitNext(key string, q *keyQueue[D]) {
	group := s.takeGroup(key, q)
	if group == nil {
		return
	}
	done := func(retry []*waiter[D]) {
		q.finishCopies(group)
		s.continueQueue(key, q, retry)
	}
	if s.codec.Isolated {
		go s.commit(key, group, done)
	} else {
		s.commit(key, group, done)
	}
}

// finishCopies gives the results of a group to the copies of its requests that have arrived meanwhile. Callers
// send copies when the disk is slow, and each would conflict and fail a whole batch. A copy that has arrived after
// the reply takes the usual path, because its caller may have purged the document in between.
func (q *keyQueue[D]) finishCopies(group []*waiter[D]) {
	q.mu.Lock()
	waiting := q.waiting // only the committing goroutine removes or moves waiters
	q.mu.Unlock()
	if len(waiting) == 0 {
		return
	}

	stored := map[string]*waiter[D]{}
	for _, w := range group {
		if w.origin.MemoKey != "" && w.hasOutcome && w.err == nil {
			stored[w.origin.MemoKey] = w
		}
	}
	if len(stored) == 0 {
		return
	}

	for _, w := range waiting {
		first := stored[w.origin.MemoKey]
		if first != nil && first.origin.Digest == w.origin.Digest && w.number <= first.lastConcurrent {
			w.finish(first.result, nil)
		}
	}
}

// continueQueue runs after each commit. retry holds the waiters that need another attempt, usually
// after a conflict. If there are any, the next commit starts after a random backoff; otherwise it
// starts immediately.
func (s *Store[D]) continueQueue(key string, q *keyQueue[D], retry []*waiter[D]) {
	q.endSlice()
	if len(retry) == 0 {
		q.conflicts, q.conflictSince = 0, time.Time{}
		s.commitNext(key, q)
		return
	}
	q.mu.Lock() // retries go ahead of the changes that arrived in the meantime
	q.waiting = append(retry, q.waiting...)
	q.mu.Unlock()
	q.conflicts++
	time.AfterFunc(time.Duration(s.cfg.Rand()*float64(maxBackoff(q.conflicts))), func() { s.commitNext(key, q) })
}

// recordConflict records a conflict, and reports whether conflicts have continued for longer than
// retryBudget without any write completing, as on a cluster without quorum. dependency is the
// newest revision that the write expected, over the document's key and any keys written with it.
// found is the actual revision that the server reported, or 0. A new dependency or a nonzero found
// proves that another write completed, and restarts the measurement. Ordinary contention therefore
// never yields true.
func (q *keyQueue[D]) recordConflict(dependency, found uint64) bool {
	if q.conflictSince.IsZero() || q.conflictRevision != dependency || found != 0 {
		q.conflictRevision, q.conflictSince = dependency, time.Now()
		return false
	}
	return time.Since(q.conflictSince) > retryBudget
}

// maxBackoff returns the longest delay after the given number of consecutive conflicts. The first
// conflict needs no delay, because rereading the document already takes about as long as the
// competing process needs for its next write.
func maxBackoff(conflicts int) time.Duration {
	if conflicts <= 1 {
		return 0
	}
	return backoff.After(conflicts-2, time.Millisecond, 20*time.Millisecond)
}

// splitGroup selects the waiters for the next write and drops those whose callers have stopped
// waiting. All changes in a group come from one user, because a revision names a single author. A
// change from [Store.UpdateAlone] forms a group of its own.
func splitGroup[D any](waiting []*waiter[D]) (group, rest []*waiter[D]) {
	group = make([]*waiter[D], 0, min(len(waiting), maxGroup))
	for i, w := range waiting {
		switch {
		case len(group) == maxGroup, len(group) > 0 && (group[0].alone || w.alone):
			return group, append(rest, waiting[i:]...)
		case len(group) > 0 && w.origin.By != group[0].origin.By:
			rest = append(rest, w)
		case w.markGrouped(): // false if the caller has stopped waiting
			group = append(group, w)
		}
	}
	return group, rest
}

// takeGroup removes the next group from q. If q is empty, it deletes q from the store and returns
// nil.
func (s *Store[D]) takeGroup(key string, q *keyQueue[D]) []*waiter[D] {
	for {
		s.mu.Lock()
		q.mu.Lock()
		if len(q.waiting) == 0 {
			delete(s.queues, key)
			q.mu.Unlock()
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()
		var group []*waiter[D]
		group, q.waiting = splitGroup(q.waiting)
		q.mu.Unlock()
		if len(group) > 0 {
			return group
		}
	}
}
