package index

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/runtime/store"
	"muster/wire"
)

// Tuning of a pass. A scan reads revisions in bulk through a temporary consumer.
const (
	scanThreshold = 32 // up to this many revisions, single reads are faster than setting up a scan
	parallelReads = 32 // concurrent requests when reading key by key

	// A scan that ends more than rescanThreshold revisions short of the stream's end is resumed, up
	// to maxRescans times, because reading those revisions one by one would cost ten times as much.
	rescanThreshold = 250
	maxRescans      = 3

	// A key that is purged from the stream leaves no delete marker, so only counting the keys reveals
	// the purge. Counting costs the server about a microsecond per key. Each key beyond freeCountKeys
	// therefore adds countDelayPerKey to the minimum time between two counts.
	freeCountKeys    = 1000
	countDelayPerKey = 300 * time.Microsecond
)

// syncer runs the catch-up passes of an [Index]. To "report" a revision is to pass it to onChange.
// The syncer tracks the last reported revision of every key in a KV bucket, and picks the cheapest
// way to find the keys that have changed.
type syncer struct {
	log      store.Log // the bucket
	source   Source    // reads the bucket in sequence order; nil if log cannot, and every pass then reads every key
	onChange func(wire.Revision)

	keys       map[string]entry
	era        Era         // the era that position refers to
	position   uint64      // every revision up to this sequence has been processed
	round      uint32      // incremented for each read of all keys; not every pass has one
	eraRound   uint32      // the first round of this era; revision numbers from earlier rounds are not comparable
	removed    uint64      // Last minus Messages (the messages ever removed) at the last conclusive key count
	countedAt  time.Time   // when the keys were last counted
	scanFailed atomic.Bool // the last scanChanges failed, as it always does for a NATS user without permission
}

// entry identifies the last reported revision of a key.
type entry struct {
	revision uint64
	stored   int64  // server timestamp in Unix nanoseconds; tells equal revision numbers of different eras apart
	round    uint32 // the last round that read the key
}

// sync runs one pass: it reports all changes and returns the state of the stream up to which it has
// caught up. The result's Asked field is when that state was requested from the server.
func (s *syncer) sync(ctx context.Context) (Extent, error) {
	if s.source == nil {
		start := time.Now()
		s.round++
		s.eraRound = s.round
		return Extent{Asked: start}, s.readByKey(ctx)
	}
	e, err := s.source.Extent(ctx, false) // false: without counting the keys
	if err != nil {
		return e, err
	}
	if e.Era != s.era || e.Last < s.position {
		s.era, s.position, s.eraRound = e.Era, 0, s.round+1
	}
	shrunk := e.Subjects < len(s.keys)
	// Read all keys at the start of an era, or if that is cheaper than reading the backlog.
	if s.round < s.eraRound || min(e.Last-s.position, e.Messages) > uint64(scanThreshold+2*len(s.keys)) {
		if err = s.readAll(ctx, e); err != nil {
			s.era = Era{} // position may have skipped keys, so make the next pass start over
		}
		return e, err
	}
	if err := s.readChanges(ctx, e); err != nil {
		return e, err
	}
	// If messages were removed from the stream, a key may have been purged.
	if shrunk || e.Last-e.Messages != s.removed && time.Since(s.countedAt) > time.Duration(len(s.keys)-freeCountKeys)*countDelayPerKey {
		return e, s.checkKeyCount(ctx)
	}
	return e, nil
}

// readAll reads the last revision of every key, and reports the keys that no longer exist as
// absent.
func (s *syncer) readAll(ctx context.Context, e Extent) error {
	s.round++
	s.position = 0
	// Read key by key if there are few keys, or if the scan fails. NATS users created by older
	// releases lack permission to scan.
	if e.Subjects <= scanThreshold || s.source.Scan(ctx, 0, e, s.applyBatch) != nil {
		s.round++ // a partial scan may have come from a lagging follower, so reread its keys too
		s.position = e.Last
		return s.readByKey(ctx)
	}
	if err := s.readRemaining(ctx, e); err != nil {
		return err
	}
	// If the scan missed a known key, that key may have been purged.
	for _, seen := range s.keys {
		if seen.round != s.round {
			return s.readByKey(ctx)
		}
	}
	return s.checkKeyCount(ctx)
}

// readChanges reads the revisions written since the last pass. It reads a short backlog one by one,
// and continues past e.Last, because a revision after e.Last may have evicted an unread one of the
// same key from the bucket's history. It scans a long backlog.
func (s *syncer) readChanges(ctx context.Context, e Extent) error {
	if e.Last == s.position {
		return nil
	}
	if e.Last-s.position <= scanThreshold {
		for range scanThreshold + 1 {
			if more, err := s.readNext(ctx, e.Last); !more {
				return err
			}
		}
	}
	if s.position > 0 {
		s.scanChanges(ctx, e) // if the scan fails or ends early, readRemaining reads the rest
	}
	return s.readRemaining(ctx, e)
}

// scanChanges scans the revisions after position.
func (s *syncer) scanChanges(ctx context.Context, e Extent) {
	s.scanFailed.Store(s.source.Scan(ctx, s.position, e, s.applyBatch) != nil)
}

// readRemaining advances position to e.Last. It resumes the scan while many revisions are left, and
// then reads single revisions from the leader.
func (s *syncer) readRemaining(ctx context.Context, e Extent) error {
	for i := 0; i < maxRescans && s.position > 0 && s.position+rescanThreshold < e.Last; i++ {
		s.scanChanges(ctx, e)
	}
	for s.position < e.Last {
		if _, err := s.readNext(ctx, e.Last); err != nil {
			return err
		}
	}
	return nil
}

// readNext reads and applies the revision after position. If there is none, it returns false and
// advances position to last, a sequence that the bucket is known to have reached.
func (s *syncer) readNext(ctx context.Context, last uint64) (more bool, err error) {
	next, err := s.source.Next(ctx, s.position)
	switch {
	case err != nil:
		return false, err
	case next.Revision == 0:
		s.position = max(s.position, last)
		return false, nil
	}
	s.applyBatch([]wire.Revision{next})
	return true, nil
}

// applyBatch applies consecutive revisions. It goes backwards, so that only the newest revision of
// each key is reported.
func (s *syncer) applyBatch(revisions []wire.Revision) {
	for _, rev := range slices.Backward(revisions) {
		s.apply(rev)
		s.position = max(s.position, rev.Revision)
	}
}

// apply reports a revision to onChange, unless that revision or a newer one was already reported.
func (s *syncer) apply(rev wire.Revision) {
	old, exists := s.keys[rev.Key]
	if exists && old.round >= s.eraRound && rev.Revision < old.revision {
		return
	}
	current := entry{rev.Revision, rev.Time.UnixNano(), s.round}
	s.keys[rev.Key] = current
	if current.revision != old.revision || current.stored != old.stored {
		s.onChange(rev)
	}
}

// remove forgets a key and reports it as absent.
func (s *syncer) remove(key string) {
	delete(s.keys, key)
	s.onChange(wire.Revision{Key: key})
}

// checkKeyCount compares the server's key count with len(s.keys), and calls readByKey if they
// differ.
func (s *syncer) checkKeyCount(ctx context.Context) error {
	e, err := s.source.Extent(ctx, true) // true: also count the keys
	if err == nil && e.Keys != len(s.keys) {
		err = s.readByKey(ctx)
	}
	if err != nil {
		return err
	}
	// The count is conclusive only if all revisions were read: a new key could offset a purged one.
	if s.countedAt = time.Now(); e.Last == s.position {
		s.removed = e.Last - e.Messages
	}
	return nil
}

// readByKey lists the bucket's keys, removes local keys that are not listed, and reads from the
// leader each key that the current round has not read yet.
func (s *syncer) readByKey(ctx context.Context) error {
	keys, err := s.log.Keys(ctx)
	if err != nil {
		return err
	}
	for key := range s.keys {
		if _, listed := slices.BinarySearch(keys, key); !listed {
			s.remove(key)
		}
	}
	keys = slices.DeleteFunc(keys, func(key string) bool { return s.keys[key].round == s.round })
	for chunk := range slices.Chunk(keys, parallelReads) {
		revisions := make([]wire.Revision, len(chunk))
		var g errgroup.Group
		for i, key := range chunk {
			g.Go(func() (err error) {
				revisions[i], err = store.Read(ctx, s.log, key)
				return err
			})
		}
		if err := g.Wait(); err != nil {
			return err
		}
		for i, rev := range revisions {
			if rev.Revision == 0 {
				s.remove(chunk[i])
			} else {
				s.apply(rev)
			}
		}
	}
	return nil
}
