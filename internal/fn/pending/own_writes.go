package pending

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"muster/internal/custom"
	"muster/runtime/store"
	"muster/wire"
)

// Limits of [OwnWrites]. What it has dropped is read from the bucket.
const (
	maxOwnWrites     = 4096
	maxOwnWriteBytes = 32 << 20
)

// OwnWrites remembers a replica's latest writes to its bucket. While no other replica writes, their revisions
// have no gaps, so the replica learns of each key with the prefix in order and without a read. It is safe for
// concurrent use.
type OwnWrites struct {
	Prefix string

	mu      sync.Mutex
	writes  []write // by revision
	bytes   int
	lastKey uint64
}

type write struct {
	first, last uint64
	matching    []wire.Revision
	bytes       int
}

// IsKey reports whether an entry is for a pending key.
func IsKey(e store.Entry) bool { return strings.HasPrefix(e.Key, custom.PendingPrefix) }

// Add records entries that were stored up to the revision last.
func (o *OwnWrites) Add(entries []store.Entry, last uint64, now time.Time) {
	w := write{first: last + 1 - uint64(len(entries)), last: last}
	for i, e := range entries {
		if strings.HasPrefix(e.Key, o.Prefix) {
			w.matching = append(w.matching, wire.Revision{Key: e.Key, Revision: w.first + uint64(i), Value: e.Value, Marker: e.Value == nil, Time: now})
			w.bytes += len(e.Key) + len(e.Value)
		}
	}

	o.mu.Lock()
	defer o.mu.Unlock()

	i, _ := slices.BinarySearchFunc(o.writes, last, func(w write, last uint64) int { return cmp.Compare(w.last, last) })
	o.writes = slices.Insert(o.writes, i, w)
	o.bytes += w.bytes
	if len(w.matching) > 0 {
		o.lastKey = max(o.lastKey, last)
	}
	for len(o.writes) > maxOwnWrites || o.bytes > maxOwnWriteBytes {
		o.dropFirst()
	}
}

// LastKey returns the revision of the latest write with such a key, or 0.
func (o *OwnWrites) LastKey() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lastKey
}

// Take returns the revisions of such keys in the range (after, through]. The range ends before the first
// revision that it does not know. resume is the next revision that it knows, or 0.
func (o *OwnWrites) Take(after uint64) (revisions []wire.Revision, through, resume uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()

	through = after
	for len(o.writes) > 0 && o.writes[0].first <= through+1 {
		for _, r := range o.writes[0].matching {
			if r.Revision > through {
				revisions = append(revisions, r)
			}
		}
		through = max(through, o.writes[0].last)
		o.dropFirst()
	}
	if len(o.writes) > 0 {
		resume = o.writes[0].first
	}
	return revisions, through, resume
}

// Reset forgets all writes. Call it when the bucket may reuse their revisions.
func (o *OwnWrites) Reset() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.writes, o.bytes, o.lastKey = nil, 0, 0
}

func (o *OwnWrites) dropFirst() {
	o.bytes -= o.writes[0].bytes
	o.writes[0] = write{}
	o.writes = o.writes[1:]
}
