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

const (
	few     = 32 // revisions are asked for one by one sooner than a scan is set up
	readers = 32 // keys that are read at once without a scan

	// A scan that has left more than so many revisions is taken up again, so often: one by one they cost ten times as much.
	many    = 250
	rescans = 3

	// Keys that were purged from the stream leave no marker, and are missed by counting. That takes the server a microsecond a key,
	// so of more than countFree it is done only once in countEvery for each.
	countFree  = 1000
	countEvery = 300 * time.Microsecond
)

// reader makes the passes.
type reader struct {
	log    store.Log
	source Source // nil when the log is none
	take   func(wire.Revision)

	keys    map[string]entry
	era     Era
	at      uint64 // all up to this revision was taken
	round   uint32 // counts the readings of all keys
	trusted uint32 // the first round of this era
	lost    uint64 // how many messages the bucket had ever lost when its keys were last as many as ours
	counted time.Time
	crawls  atomic.Bool // the last scan for changes failed, as all do of a user who may not scan
}

// entry is the revision of a key that was taken last.
type entry struct {
	revision uint64
	stored   int64 // tells it from one with the same number in another era
	round    uint32
}

// pass takes what has changed, and tells how far that reaches.
func (r *reader) pass(ctx context.Context) (Extent, error) {
	if r.source == nil {
		began := time.Now()
		r.round++
		r.trusted = r.round
		return Extent{Asked: began}, r.byKeys(ctx)
	}
	e, err := r.source.Extent(ctx, false)
	if err != nil {
		return e, err
	}
	if e.Era != r.era || e.Last < r.at {
		r.era, r.at, r.trusted = e.Era, 0, r.round+1
	}
	shrunk := e.Subjects < len(r.keys)
	if r.round < r.trusted || min(e.Last-r.at, e.Messages) > uint64(few+2*len(r.keys)) {
		if err = r.whole(ctx, e); err != nil {
			r.era = Era{} // where it has come to, it has not seen everything
		}
		return e, err
	}
	if err := r.changes(ctx, e); err != nil {
		return e, err
	}
	if shrunk || e.Last-e.Messages != r.lost && time.Since(r.counted) > time.Duration(len(r.keys)-countFree)*countEvery {
		return e, r.count(ctx)
	}
	return e, nil
}

// whole reads the last revision of each key.
func (r *reader) whole(ctx context.Context, e Extent) error {
	r.round++
	r.at = 0
	if e.Subjects <= few || r.source.Scan(ctx, 0, e, r.inOrder) != nil { // users of the first release may not scan
		r.round++ // what it has brought may be a follower's
		r.at = e.Last
		return r.byKeys(ctx)
	}
	if err := r.rest(ctx, e); err != nil {
		return err
	}
	for _, known := range r.keys {
		if known.round != r.round {
			return r.byKeys(ctx)
		}
	}
	return r.count(ctx)
}

// changes reads what was written since the last pass. It reads until there is no more, and not just to where the bucket ended: a revision
// before that may have made room for one behind it.
func (r *reader) changes(ctx context.Context, e Extent) error {
	if e.Last == r.at {
		return nil
	}
	if e.Last-r.at <= few {
		for range few + 1 {
			if more, err := r.step(ctx, e.Last); !more {
				return err
			}
		}
	}
	if r.at > 0 {
		r.scan(ctx, e) // what it leaves is read below
	}
	return r.rest(ctx, e)
}

func (r *reader) scan(ctx context.Context, e Extent) {
	r.crawls.Store(r.source.Scan(ctx, r.at, e, r.inOrder) != nil)
}

// rest reads what a scan has left, in the end from the leader.
func (r *reader) rest(ctx context.Context, e Extent) error {
	for i := 0; i < rescans && r.at > 0 && r.at+many < e.Last; i++ {
		r.scan(ctx, e)
	}
	for r.at < e.Last {
		if _, err := r.step(ctx, e.Last); err != nil {
			return err
		}
	}
	return nil
}

// step takes the next revision of a bucket that reaches at least to last.
func (r *reader) step(ctx context.Context, last uint64) (more bool, err error) {
	next, err := r.source.Next(ctx, r.at)
	switch {
	case err != nil:
		return false, err
	case next.Revision == 0:
		r.at = max(r.at, last)
		return false, nil
	}
	r.inOrder([]wire.Revision{next})
	return true, nil
}

// inOrder takes the revisions that come next, of each key only the newest.
func (r *reader) inOrder(revisions []wire.Revision) {
	for _, rev := range slices.Backward(revisions) {
		r.put(rev)
		r.at = max(r.at, rev.Revision)
	}
}

// put takes a revision if it is news.
func (r *reader) put(rev wire.Revision) {
	old, known := r.keys[rev.Key]
	if known && old.round >= r.trusted && rev.Revision < old.revision {
		return
	}
	now := entry{rev.Revision, rev.Time.UnixNano(), r.round}
	r.keys[rev.Key] = now
	if now.revision != old.revision || now.stored != old.stored {
		r.take(rev)
	}
}

func (r *reader) drop(key string) {
	delete(r.keys, key)
	r.take(wire.Revision{Key: key})
}

// count compares the keys by name when they are not as many as ours.
func (r *reader) count(ctx context.Context) error {
	e, err := r.source.Extent(ctx, true)
	if err == nil && e.Keys != len(r.keys) {
		err = r.byKeys(ctx)
	}
	if err != nil {
		return err
	}
	if r.counted = time.Now(); e.Last == r.at { // else a new key may have made up for one that went
		r.lost = e.Last - e.Messages
	}
	return nil
}

// byKeys lists the keys, and asks the leader for each that this round has not seen.
func (r *reader) byKeys(ctx context.Context) error {
	keys, err := r.log.Keys(ctx)
	if err != nil {
		return err
	}
	for key := range r.keys {
		if _, there := slices.BinarySearch(keys, key); !there {
			r.drop(key)
		}
	}
	keys = slices.DeleteFunc(keys, func(key string) bool { return r.keys[key].round == r.round })
	for some := range slices.Chunk(keys, readers) {
		read := make([]wire.Revision, len(some))
		var g errgroup.Group
		for i, key := range some {
			g.Go(func() (err error) {
				read[i], err = store.Read(ctx, r.log, key)
				return err
			})
		}
		if err := g.Wait(); err != nil {
			return err
		}
		for i, rev := range read {
			if rev.Revision == 0 {
				r.drop(some[i])
			} else {
				r.put(rev)
			}
		}
	}
	return nil
}
