package host

import (
	"context"
	"slices"
	"strings"
	"sync"

	"muster/internal/fn/pending"
	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// observedBucket is the bucket as this replica writes to it. It tells the key index, the timers and the scheduler
// of each write, because reading one back would cost as much as making it.
type observedBucket struct {
	*bucketLog
	host *host
}

// bucketLog names the embedded field, which must not hide the method Bucket.
type bucketLog = runtime.Bucket

// Write implements [store.Log].
func (b observedBucket) Write(ctx context.Context, entries []store.Entry) (uint64, error) {
	epoch := b.Epoch()
	last, err := b.bucketLog.Write(ctx, entries)
	if err == nil {
		b.stored(entries, last, epoch)
	}
	return last, err
}

// Send implements [store.Log].
func (b observedBucket) Send(e store.Entry, done func(uint64, error)) {
	epoch := b.Epoch()
	b.bucketLog.Send(e, func(revision uint64, err error) {
		if err == nil {
			b.stored([]store.Entry{e}, revision, epoch)
		}
		done(revision, err)
	})
}

func (b observedBucket) stored(entries []store.Entry, last, epoch uint64) {
	for i, e := range entries {
		b.host.index.own.note(e, last-uint64(len(entries)-1-i), epoch)
	}

	if epoch == b.Epoch() {
		b.host.timers.ownWrites.Add(entries, last, b.Now())
	}

	s := b.host.scheduler
	if t := s.term.Load(); t != nil && epoch == b.Epoch() {
		t.ownWrites.Add(entries, last, b.Now())
	}
	if slices.ContainsFunc(entries, pending.IsKey) {
		s.load.Add(amountOf(entries).Load) // until the holder has seen the keys
		signal(s.wake)
	}
}

// ownWritesKept is how many of the bucket's latest revisions ownKeys covers.
const ownWritesKept = 1 << 14

// ownKeys remembers the keys of the revisions that this replica has written.
type ownKeys struct {
	mu   sync.Mutex
	ring []ownWrite // by revision; nil until it is first read, which it never is for a small bucket
}

type ownWrite struct {
	revision, epoch uint64
	key             string
	isDeleted       bool
}

func (o *ownKeys) note(e store.Entry, revision, epoch uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.ring != nil {
		isDeleted, _ := wire.MarkerOf(e.Header)
		o.ring[revision%ownWritesKept] = ownWrite{revision: revision, epoch: epoch, key: e.Key, isDeleted: isDeleted}
	}
}

// recordAfter returns the first revision of a record above after, if this replica has written all up to it.
func (o *ownKeys) recordAfter(after, epoch uint64) (_ wire.Revision, isKnown bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.ring == nil {
		o.ring = make([]ownWrite, ownWritesKept)
	}
	for revision := after + 1; ; revision++ {
		w := o.ring[revision%ownWritesKept]
		if w.revision != revision || w.epoch != epoch {
			return wire.Revision{}, false
		}
		if isRecordKey(w.key) {
			return wire.Revision{Key: w.key, Revision: revision, Marker: w.isDeleted}, true
		}
	}
}

// isRecordKey reports whether a key of the bucket is that of a record. All others have several tokens.
func isRecordKey(key string) bool { return !strings.Contains(key, ".") }
