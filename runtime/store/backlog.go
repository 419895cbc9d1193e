package store

import (
	"context"
	"time"
)

// This file implements backpressure for events. The events stream, called the consumer below,
// copies every revision from the KV bucket to publish it as an event, but the bucket retains only
// 256 revisions per key. To keep a revision from being evicted before it is copied, a writer waits
// while its key has maxBacklog or more revisions that the consumer has not read.

// Followed is an optional interface of a [Log] whose revisions must all be read by a consumer,
// namely the events stream.
type Followed interface {
	// Taken returns the revision up to which the consumer is known to have read the bucket. era
	// changes whenever that position is reset; positions from different eras are not comparable.
	// Taken must be cheap.
	Taken() (revision, era uint64)
	// LookTaken starts a refresh of the position that Taken returns, and does not block. urgent
	// means that a write is waiting, so the refresh should start immediately. The returned channel
	// is closed when the refresh has finished or failed.
	LookTaken(urgent bool) <-chan struct{}
}

const (
	maxBacklog          = 128 // number of unread revisions of a key at which writers wait
	refreshEvery        = 32  // number of writes to a key between refreshes of the consumer's position
	backlogPollInterval = 2 * time.Millisecond
)

// backlog is an upper bound on the number of revisions of one key that the consumer has not read.
// The count is split at a checkpoint, so that it can shrink even while the key is written
// continuously: once the consumer passes the checkpoint, only the later revisions count.
type backlog struct {
	era             uint64 // era of the consumer position that the counts are based on
	last            uint64 // latest revision of the key
	checkpoint      uint64 // a revision of the key; 0 if no checkpoint is set
	upToCheckpoint  int    // unread revisions up to and including checkpoint
	afterCheckpoint int    // unread revisions after checkpoint
}

// estimateBacklog returns the backlog of a key whose history is unknown. Revision numbers are
// shared by all keys of a bucket, so it assumes that every revision in (consumed, last] belongs to
// this key.
func estimateBacklog(last, consumed, era uint64) backlog {
	b := backlog{era: era, last: last}
	if last > consumed {
		b.checkpoint, b.upToCheckpoint = last, int(min(last-consumed, maxBacklog*2))
	}
	return b
}

// advance returns the backlog that remains when the consumer has read up to revision consumed.
func (b backlog) advance(consumed, era uint64) backlog {
	switch {
	case era != b.era:
		return estimateBacklog(b.last, consumed, era)
	case consumed >= b.last:
		return backlog{era: era, last: b.last}
	case consumed >= b.checkpoint:
		b.checkpoint, b.upToCheckpoint = 0, 0
	}
	return b
}

// add returns the backlog after one more revision of the key, and whether it is time to refresh the
// consumer's position.
func (b backlog) add(revision uint64) (_ backlog, refresh bool) {
	b.last = revision
	b.afterCheckpoint++
	if b.afterCheckpoint%refreshEvery != 0 {
		return b, false
	}
	if b.upToCheckpoint == 0 {
		b.checkpoint, b.upToCheckpoint, b.afterCheckpoint = revision, b.afterCheckpoint, 0
	}
	return b, true
}

func (b backlog) full() bool { return b.upToCheckpoint+b.afterCheckpoint >= maxBacklog }

// backlogOf returns the current backlog of a cached document's key. The backlog is empty if the
// bucket has no consumer. cached.last is the key's latest revision, and cached.previous the one
// before, or 0 if unknown.
func (s *Store[D]) backlogOf(cached *cachedDoc[D]) backlog {
	if s.eventsConsumer == nil {
		return backlog{}
	}
	consumed, era := s.eventsConsumer.Taken()
	switch {
	case cached.backlog.last == cached.last: // the tracked backlog is up to date
		return cached.backlog.advance(consumed, era)
	case cached.previous != 0:
		b, _ := estimateBacklog(cached.previous, consumed, era).add(cached.last)
		return b.advance(consumed, era)
	}
	return estimateBacklog(cached.last, consumed, era)
}

// backlogAfterWrite returns the key's backlog after revision was written on top of base. It starts
// a refresh of the consumer's position when one is due.
func (s *Store[D]) backlogAfterWrite(base *cachedDoc[D], revision uint64) backlog {
	if s.eventsConsumer == nil {
		return backlog{}
	}
	b, refresh := s.backlogOf(base).add(revision)
	if refresh {
		s.eventsConsumer.LookTaken(false) // not urgent
	}
	return b
}

// waitForBacklog blocks until the key's backlog is below maxBacklog, or until all callers in group
// have stopped waiting. group holds the changes that form the next write. It returns base, the
// key's cached document, possibly as a copy with a more accurate backlog.
func (s *Store[D]) waitForBacklog(key string, base *cachedDoc[D], group []*waiter[D]) *cachedDoc[D] {
	if !s.backlogOf(base).full() {
		return base
	}
	consumedAtStart, _ := s.eventsConsumer.Taken()
	for counted := false; s.backlogOf(base).full(); {
		consumed, _ := s.eventsConsumer.Taken()
		anyActive := false
		for _, w := range group {
			anyActive = w.checkActive() || anyActive
			w.hadConflict.Store(false)                    // a timeout here is due to the backlog, so do not report contention
			w.throttled.Store(consumed > consumedAtStart) // a consumer that advances is overloaded, not stalled
		}
		if !anyActive {
			break
		}
		<-s.eventsConsumer.LookTaken(true)
		switch {
		case !s.backlogOf(base).full():
		case counted:
			time.Sleep(backlogPollInterval)
		default:
			base, counted = s.countBacklog(key, base), true
		}
	}
	return base
}

// countBacklog returns a copy of base whose backlog is counted by reading the key's unread
// revisions. The estimate can be far too high, because it includes writes to other keys and writes
// that produce no event. If a read fails, countBacklog returns base.
func (s *Store[D]) countBacklog(key string, base *cachedDoc[D]) *cachedDoc[D] {
	ctx, cancel := withAttemptTimeout(context.Background(), s.log)
	defer cancel()
	consumed, era := s.eventsConsumer.Taken()
	count := 0
	for at := consumed; at < base.last && count < maxBacklog; count++ {
		r, err := s.log.After(ctx, key, at)
		if err != nil {
			return base
		}
		if r.Revision == 0 {
			break
		}
		at = r.Revision
	}
	cached := *base
	cached.backlog = backlog{era: era, last: base.last, checkpoint: base.last, upToCheckpoint: count}
	return &cached
}
