package host

import (
	"context"
	"strings"
	"sync"

	"muster/runtime"
	"muster/runtime/store"
	"muster/wire"
)

// ownWritesKept is how many of the bucket's latest revisions ownWrites covers.
const ownWritesKept = 1 << 14

// ownWrites is the bucket as the store of records sees it. It remembers the keys of the revisions that it
// writes, because reading each one back for the key index would cost as much as writing it.
type ownWrites struct {
	*bucketLog

	mu   sync.Mutex
	ring []ownWrite // by revision; nil until it is first read, which it never is for a small bucket
}

// bucketLog names the embedded field, which must not hide the method Bucket.
type bucketLog = runtime.Bucket

type ownWrite struct {
	revision, epoch uint64
	key             string
	isDeleted       bool
}

// Write implements [store.Log].
func (o *ownWrites) Write(ctx context.Context, entries []store.Entry) (uint64, error) {
	epoch := o.Epoch()
	last, err := o.bucketLog.Write(ctx, entries)
	if err != nil {
		return last, err
	}

	for i, e := range entries {
		o.note(e, last-uint64(len(entries)-1-i), epoch)
	}
	return last, nil
}

// Send implements [store.Log].
func (o *ownWrites) Send(e store.Entry, done func(uint64, error)) {
	epoch := o.Epoch()
	o.bucketLog.Send(e, func(revision uint64, err error) {
		if err == nil {
			o.note(e, revision, epoch)
		}
		done(revision, err)
	})
}

func (o *ownWrites) note(e store.Entry, revision, epoch uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.ring != nil {
		isDeleted, _ := wire.MarkerOf(e.Header)
		o.ring[revision%ownWritesKept] = ownWrite{revision: revision, epoch: epoch, key: e.Key, isDeleted: isDeleted}
	}
}

// recordAfter returns the first revision of a record above after, if this replica has written all up to it.
func (o *ownWrites) recordAfter(after uint64) (_ wire.Revision, isKnown bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.ring == nil {
		o.ring = make([]ownWrite, ownWritesKept)
	}
	for revision := after + 1; ; revision++ {
		w := o.ring[revision%ownWritesKept]
		if w.revision != revision || w.epoch != o.Epoch() {
			return wire.Revision{}, false
		}
		if isRecordKey(w.key) {
			return wire.Revision{Key: w.key, Revision: revision, Marker: w.isDeleted}, true
		}
	}
}

// isRecordKey reports whether a key of the bucket is that of a record. All others have several tokens.
func isRecordKey(key string) bool { return !strings.Contains(key, ".") }
