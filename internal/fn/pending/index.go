package pending

import (
	"maps"
	"slices"
	"strings"
	"time"

	"muster/internal/reserve"
	"muster/wire"
)

const (
	// smallValue is the size up to which the index keeps every value. Reading one again would cost more than its
	// work, and [reserve.Load] bounds their memory.
	smallValue = 512
	// cacheBytes limits the larger values that it keeps for each route. The others are read at their turn.
	cacheBytes = 4 << 20
)

// Item is one revision of a pending key. Its exported fields do not change.
type Item struct {
	Key      string
	Revision uint64
	Size     int // of its value

	value   []byte // nil unless it is cached
	created int64  // in Unix milliseconds
	queue   *queue
}

// queue is the state of one route.
type queue struct {
	items  int
	cached int       // bytes
	moved  time.Time // when an item last finished
	cause  string
	failed *Item // has failed with cause
}

// Index holds the unfinished keys. It must see the revisions of all pending keys, in order. It is not safe
// for concurrent use.
type Index struct {
	items    map[string]*Item
	segments map[string]*segment // by the prefix of their keys
	queues   map[Route]*queue
	load     int64
}

// NewIndex returns an empty index.
func NewIndex() *Index {
	return &Index{items: map[string]*Item{}, segments: map[string]*segment{}, queues: map[Route]*queue{}}
}

// Len returns the number of unfinished keys.
func (x *Index) Len() int { return len(x.items) }

// IsClean reports whether neither keys nor markers are left.
func (x *Index) IsClean() bool { return len(x.segments) == 0 }

// Load returns the sum of [reserve.Load] over the unfinished keys.
func (x *Index) Load() int64 { return x.load }

// Add records a revision with a value, which replaces any earlier one of its key.
func (x *Index) Add(r wire.Revision, route Route, created time.Time) *Item {
	x.advance(r).unfinished++

	q := x.queues[route]
	if q == nil {
		q = &queue{}
		x.queues[route] = q
	}
	q.items++

	item := &Item{Key: strings.Clone(r.Key), Revision: r.Revision, Size: len(r.Value), created: created.UnixMilli(), queue: q}
	if item.Size <= smallValue || q.cached+item.Size <= cacheBytes {
		item.value = r.Value
		q.cached += item.Size
	}
	x.items[item.Key] = item
	x.load += reserve.Load(item.Size)
	return item
}

// AddMarker records the revision that has finished a key.
func (x *Index) AddMarker(r wire.Revision) { x.advance(r).markers++ }

func (x *Index) advance(r wire.Revision) *segment {
	if earlier := x.items[r.Key]; earlier != nil {
		earlier.queue.moved = r.Time.UTC()
		x.Forget(earlier)
	}

	prefix := segmentOf(r.Key)
	s := x.segments[prefix]
	if s == nil {
		s = &segment{}
		x.segments[prefix] = s
	}
	s.last = r.Revision
	return s
}

// Forget removes an item whose revision is no longer in the bucket.
func (x *Index) Forget(item *Item) {
	if !x.Has(item) {
		return
	}

	delete(x.items, item.Key)
	x.segments[segmentOf(item.Key)].unfinished--
	x.load -= reserve.Load(item.Size)
	item.uncache()

	item.queue.items--
	if item.queue.failed == item {
		item.queue.failed, item.queue.cause = nil, ""
	}
}

// Has reports whether an item is unfinished.
func (x *Index) Has(item *Item) bool { return x.items[item.Key] == item }

// Value returns an item's value, or nil if it must be read from the bucket.
func (x *Index) Value(item *Item) []byte { return item.value }

// Keep caches the value that was read for an item, whose turn may end before it has run.
func (x *Index) Keep(item *Item, value []byte) {
	if x.Has(item) && item.value == nil && item.queue.cached+item.Size <= 2*cacheBytes {
		item.value = value
		item.queue.cached += len(value)
	}
}

// Failed records why an attempt has failed. The next attempt reads the key again, because a write that was
// not acknowledged may have replaced it.
func (x *Index) Failed(item *Item, cause string) {
	if x.Has(item) {
		item.uncache()
		item.queue.failed, item.queue.cause = item, cause
	}
}

// Distrust makes the next attempt read an item's key again.
func (x *Index) Distrust(item *Item) { item.uncache() }

func (item *Item) uncache() {
	item.queue.cached -= len(item.value)
	item.value = nil
}

// Waiting summarizes each route that has unfinished keys.
func (x *Index) Waiting() []wire.WaitingWork {
	var all []wire.WaitingWork
	rows := map[*queue]int{}
	for _, route := range slices.SortedFunc(maps.Keys(x.queues), Route.Compare) {
		if q := x.queues[route]; q.items > 0 {
			rows[q] = len(all)
			all = append(all, wire.WaitingWork{Kind: route.Kind, To: route.To, Moved: q.moved, Cause: q.cause})
		}
	}

	for _, item := range x.items {
		row := &all[rows[item.queue]]
		row.Count++
		row.Bytes += int64(item.Size)
		if row.Count == 1 || item.created < row.Since.UnixMilli() {
			row.Since = time.UnixMilli(item.created).UTC()
		}
	}
	return all
}
