package store

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"muster/wire"
)

// This file implements group commit. A group is a list of waiters of one key, whose changes are applied
// to a base document and written as one revision. The functions below that return waiters return those
// that must be queued again, usually after a conflict; all other waiters have received their outcome.
//
// When a client repeats a request that has an id, the request's idempotency record causes a conflict
// and supplies the original outcome.

// commit makes one attempt to commit a group, without blocking. When the attempt is over, it calls
// done with the waiters that must be queued again.
func (s *Store[D]) commit(key string, group []*waiter[D], done func(retry []*waiter[D])) {
	a := s.tryFastPath(key, group)
	if a == nil {
		go func() { done(s.commitSlow(key, group)) }()
		return
	}
	sub := a.submission()
	sub.callback = func(revision uint64, err error) {
		if err == nil {
			done(s.finishWrite(a, revision, nil))
			return
		}
		go func() { done(s.finishWrite(a, 0, err)) }()
	}
	s.batcher.submit(sub)
}

// tryFastPath prepares a write that needs no read from the leader: the document is cached and
// small, the key's backlog is below its limit, the changes may be grouped and cannot block, they
// modify the document without exceeding the size limit, and no idempotency record has to be looked
// up. In all other cases it returns nil and writes nothing.
func (s *Store[D]) tryFastPath(key string, group []*waiter[D]) *attempt[D] {
	base := s.cache.get(key, s.log.Epoch())
	// The callback of UpdateAlone may block. codec.Alone forbids grouping changes.
	if base == nil || group[0].alone || base.size > maxFastPathSize || s.backlogOf(base).full() || s.codec.Alone && len(group) > 1 {
		return nil
	}
	p := s.prepare(base, group)
	if !p.changed || len(p.value) > s.log.MaxValue() || p.tooManyEntries() || slices.ContainsFunc(p.group, (*waiter[D]).needsOutcomeLookup) {
		return nil
	}
	return s.newAttempt(key, p, time.Now())
}

// maxFastPathSize is the size in bytes of the largest document that the fast path handles. The fast
// path modifies and encodes documents on goroutines that other requests share.
const maxFastPathSize = 16 << 10

// commitSlow commits a group that the fast path cannot handle. It may block while it reads from the
// leader, and while the key's backlog is too large.
func (s *Store[D]) commitSlow(key string, group []*waiter[D]) []*waiter[D] {
	if s.codec.Alone && len(group) > 1 {
		return s.commitEach(key, group)
	}
	if !slices.ContainsFunc(group, (*waiter[D]).checkActive) {
		return nil // all callers have stopped waiting, so skip the read
	}
	began := time.Now()
	base, fresh, err := s.loadBase(key)
	if err != nil {
		return s.finishReadError(group, err)
	}
	readTime := time.Since(began) // counts against the time limit for retrying the write
	base = s.waitForBacklog(key, base, group)
	p := s.prepare(base, group)
	if !p.changed && !fresh && len(p.group) > 0 { // no write will check the cached document, so reread it
		if base, err = s.read(key); err != nil {
			return s.finishReadError(p.group, err)
		}
		p = s.prepare(base, p.group)
	}
	if !p.changed {
		return s.finishUnchanged(p)
	}
	return s.write(key, p, time.Now().Add(-readTime))
}

// loadBase returns the document to modify, from the cache if possible. fresh reports whether the
// document was just read from the leader instead.
func (s *Store[D]) loadBase(key string) (base *cachedDoc[D], fresh bool, err error) {
	if cached := s.cache.get(key, s.log.Epoch()); cached != nil {
		return cached, false, nil
	}

	s.batcher.addReads(1)
	defer s.batcher.addReads(-1)
	cached, err := s.read(key)
	return cached, true, err
}

// read fetches the current document from the leader and caches it.
func (s *Store[D]) read(key string) (*cachedDoc[D], error) {
	var epoch uint64
	rev, err := withRetries(context.Background(), s.log, func(ctx context.Context) (Revision, error) {
		epoch = s.log.Epoch()
		return s.log.Last(ctx, key)
	})
	if err != nil {
		return nil, err
	}
	return s.decodeAndCache(rev, epoch)
}

// finishReadError fails a group whose document could not be read. If the document is corrupt, a
// repeated request still receives the outcome of its first attempt.
func (s *Store[D]) finishReadError(group []*waiter[D], err error) []*waiter[D] {
	if wire.AsError(err).Code != wire.CorruptRecord {
		return s.failAll(group, err)
	}
	for _, w := range group {
		w.rejection, w.duplicateOf = err, nil
	}
	s.finishEach(group, s.finishRejected)
	return nil
}

// failAll finishes every waiter in the group with err.
func (s *Store[D]) failAll(group []*waiter[D], err error) []*waiter[D] {
	for _, w := range group {
		w.finish(Result[D]{}, err)
	}
	return nil
}

// finishUnchanged finishes a group whose changes do not modify p.base, which was just read from the
// leader. It stores an idempotency record for each accepted request that has an id.
func (s *Store[D]) finishUnchanged(p pendingWrite[D]) []*waiter[D] {
	unchanged := Result[D]{Revision: p.base.revision, Doc: p.base.doc, Time: p.base.time}
	var encoded []byte
	if slices.ContainsFunc(p.group, (*waiter[D]).needsIdempotencyRecord) {
		encoded = s.codec.Encode(p.base.doc)
	}
	s.finishEach(p.group, func(w *waiter[D]) {
		switch {
		case w.rejection != nil:
			s.finishRejected(w)
		case w.origin.MemoKey != "":
			w.finish(s.storeUnchangedOutcome(w, unchanged, encoded))
		default:
			r := unchanged
			r.Note = w.origin.note() // extra result data that the change produced
			w.finish(r, nil)
		}
	})
	return nil
}

// write stores p on top of its base, together with the idempotency records of its requests. The
// time limit for retrying the write runs from began.
func (s *Store[D]) write(key string, p pendingWrite[D], began time.Time) []*waiter[D] {
	if limit := s.log.MaxValue(); len(p.value) > limit {
		return s.handleOversize(key, p.group, len(p.value), limit)
	}
	if p.tooManyEntries() {
		half := len(p.group) / 2
		return append(s.commitSlow(key, p.group[:half]), s.commitSlow(key, p.group[half:])...)
	}
	a := s.newAttempt(key, p, began)
	revision, err := s.batcher.write(a.submission())
	return s.finishWrite(a, revision, err)
}

// writeWithoutAbandoned rebuilds p without the changes of callers that have stopped waiting, and
// writes the result. It requires that no earlier send of p was stored or is still in flight.
func (s *Store[D]) writeWithoutAbandoned(key string, p pendingWrite[D], began time.Time) []*waiter[D] {
	p.unmarkSent()
	if p = s.prepare(p.base, p.group); p.changed {
		p.rebuilt = true // at the back of the queue, it would lose another caller and never be sent
		return s.write(key, p, began)
	}
	var retry []*waiter[D] // the other changes are no-ops on a base that may be outdated, so requeue them
	for _, w := range p.group {
		if w.stage.CompareAndSwap(stageGrouped, stageQueued) {
			retry = append(retry, w)
		}
	}
	return retry
}

// finishWrite handles the result of sending a write. After an error it first determines whether the
// write was stored. On success it caches the new document and finishes the group.
func (s *Store[D]) finishWrite(a *attempt[D], revision uint64, err error) []*waiter[D] {
	if err != nil {
		revision, err = s.resolveFailure(a, err)
	}
	if errors.Is(err, errAbandoned) {
		return s.writeWithoutAbandoned(a.key, a.pendingWrite, a.began)
	}
	if c, conflict := errors.AsType[*Conflict](err); conflict {
		return s.handleConflict(a.key, a.pendingWrite, c.Found)
	}
	if err != nil {
		s.cache.markStale(a.key)
		return s.failAll(a.group, err)
	}
	next := &cachedDoc[D]{
		last: revision, revision: revision, doc: a.doc, size: len(a.value),
		time: cmp.Or(a.time, s.cfg.Now()), changed: a.time, writeID: a.writeID, epoch: a.base.epoch, backlog: s.backlogAfterWrite(a.base, revision),
	}
	if a.removed {
		next.revision = 0 // the write deleted the document; last remains the tombstone's revision
	}
	s.cache.put(a.key, next)
	s.finishEach(a.group, func(w *waiter[D]) {
		if w.rejection != nil { // the rejection is valid: the successful write proves that the base was current
			s.finishRejected(w)
		} else {
			w.finish(Result[D]{Revision: revision, Changed: w.changed, Doc: a.doc, Note: w.origin.note()}, nil)
		}
	})
	return nil
}

// handleOversize handles a group whose document exceeds the size limit. It commits the changes one
// at a time, so that only those that make the document too large fail.
func (s *Store[D]) handleOversize(key string, group []*waiter[D], size, limit int) []*waiter[D] {
	if len(group) == 1 {
		group[0].rejection = TooLarge("the record of "+key, size, limit)
		s.finishRejected(group[0])
		return nil
	}
	return s.commitEach(key, group)
}

// commitEach commits each change of a group separately.
func (s *Store[D]) commitEach(key string, group []*waiter[D]) (retry []*waiter[D]) {
	for i := range group {
		retry = append(retry, s.commitSlow(key, group[i:i+1])...)
	}
	return retry
}

// TooLarge returns the error for a value of size bytes that exceeds limit. what describes the value
// in the message.
func TooLarge(what string, size, limit int) *wire.Error {
	return wire.Errorf(wire.TooLarge, "%s would be %d bytes, the limit is %d", what, size, limit).
		With("size", size).With("limit", limit)
}

// handleConflict handles a write that was rejected with a conflict. A request that already has an
// idempotency record receives the recorded outcome, and the others are returned for another
// attempt. If writes to the key have kept conflicting for retryBudget although no other write
// completed, the whole group fails instead. found is the revision that the server reported in the
// conflict, or 0.
func (s *Store[D]) handleConflict(key string, p pendingWrite[D], found uint64) (retry []*waiter[D]) {
	s.cache.markStale(key)
	s.mu.Lock()
	q := s.queues[key]
	s.mu.Unlock()
	if q.recordConflict(p.newestDependency(), found) { // true once retryBudget is used up
		return s.failAll(p.group, unavailableError(s.log, errors.New("writes keep conflicting with another write that never completes")))
	}
	// Skip the idempotency record lookup for callers that have stopped waiting.
	needsLookup := func(w *waiter[D]) bool { return w.origin.MemoKey != "" && Awaited(w.ctx) }
	if slices.ContainsFunc(p.group, func(w *waiter[D]) bool { return w.needsIdempotencyRecord() && needsLookup(w) }) && !s.conflictWasOnDocument(key, found) {
		s.finishEach(p.group, func(w *waiter[D]) {
			if !needsLookup(w) {
				return
			}
			if recorded, ok, err := s.recall(w); ok || err != nil {
				w.finish(recorded, err)
			}
		})
	}
	for _, w := range p.group {
		if !w.hasOutcome && w.markRequeued() {
			retry = append(retry, w)
		}
	}
	return retry
}

// conflictWasOnDocument reports whether found is the latest revision of key, meaning that the
// conflict was on the document itself. The server checks the idempotency records of a batch before
// the document, so in that case none of them exists yet. The read is not wasted: it caches the base
// for the next attempt.
func (s *Store[D]) conflictWasOnDocument(key string, found uint64) bool {
	if found == 0 {
		return false
	}
	cached, err := s.read(key)
	return err == nil && cached.last == found
}
