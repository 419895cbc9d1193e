package store

import (
	"container/list"
	"sync"
	"time"

	"muster/wire"
)

// cacheBytes is the capacity of a store's document cache. Each document counts with its encoded
// size plus entryOverhead, so about 6,000 small documents fit. Decoded documents take several times
// as much memory, and the process should stay under 60 MB.
const cacheBytes = 2 << 20

// cachedDoc is the most recently seen document of a key in a KV bucket. It may be out of date, so it
// must be verified, either by a compare-and-set write on its revision or by a read from the leader
// of the bucket's stream.
//
// The events stream copies each revision out of the key's limited history in the bucket. A writer
// waits if backlog is large, so that its write does not push an uncopied revision out of that
// history.
type cachedDoc[D any] struct {
	last     uint64 // latest revision of the key, possibly a tombstone; a write must expect it
	revision uint64 // revision of the document; 0 if the key is absent
	previous uint64 // the key's revision that preceded the one in field last; 0 if unknown
	doc      D
	size     int       // encoded size in bytes
	time     time.Time // when the document was stored; by the local clock if this process wrote it
	changed  time.Time // see [Position.Time]
	writeID  string    // id of the write; needed because a recreated bucket reuses revision numbers
	epoch    uint64    // [Log.Epoch] at the time of the read; changes on a disconnect or when the bucket is recreated
	backlog  backlog   // revisions of the key, up to last, that the events stream may not have read yet
}

// docCache is an LRU cache of documents, bounded by their total size in bytes.
type docCache[D any] struct {
	mu    sync.Mutex
	limit int
	size  int
	byKey map[string]*list.Element
	order *list.List // of *cacheEntry[D], most recently used first
}

type cacheEntry[D any] struct {
	key    string
	cached *cachedDoc[D]
	stale  bool // the key may have a newer revision
}

func newDocCache[D any](limit int) *docCache[D] {
	return &docCache[D]{limit: limit, byKey: map[string]*list.Element{}, order: list.New()}
}

// get returns the cached document of key, or nil if it is missing, stale or from another epoch.
func (c *docCache[D]) get(key string, epoch uint64) *cachedDoc[D] {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.byKey[key]
	if !ok {
		return nil
	}
	cached := e.Value.(*cacheEntry[D]).cached
	if cached.epoch != epoch {
		c.remove(e)
		return nil
	}
	if e.Value.(*cacheEntry[D]).stale {
		return nil
	}
	c.order.MoveToFront(e)
	return cached
}

// getIncludingStale is like get, but also returns a document that is marked stale.
func (c *docCache[D]) getIncludingStale(key string, epoch uint64) *cachedDoc[D] {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.byKey[key]; ok && e.Value.(*cacheEntry[D]).cached.epoch == epoch {
		return e.Value.(*cacheEntry[D]).cached
	}
	return nil
}

// put caches a document, unless the cache holds a newer one from the same epoch that is not stale.
// It evicts the least recently used documents as needed.
func (c *docCache[D]) put(key string, cached *cachedDoc[D]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.byKey[key]; ok {
		old := e.Value.(*cacheEntry[D])
		if !old.stale && old.cached.epoch == cached.epoch && old.cached.last > cached.last {
			return
		}
		c.size += cached.size - old.cached.size
		old.cached, old.stale = cached, false
		c.order.MoveToFront(e)
	} else {
		c.size += cached.size + entryOverhead
		c.byKey[key] = c.order.PushFront(&cacheEntry[D]{key: key, cached: cached})
	}
	for c.size > c.limit && c.order.Len() > 1 {
		c.remove(c.order.Back())
	}
}

// markStale hides the document of key from get. The entry stays in the cache because its backlog is
// still useful.
func (c *docCache[D]) markStale(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.byKey[key]; ok {
		e.Value.(*cacheEntry[D]).stale = true
	}
}

func (c *docCache[D]) remove(e *list.Element) {
	entry := c.order.Remove(e).(*cacheEntry[D])
	delete(c.byKey, entry.key)
	c.size -= entry.cached.size + entryOverhead
}

// entryOverhead is the approximate memory cost of a cache entry in bytes, excluding the document.
const entryOverhead = 256

// decodeAndCache decodes rev and caches the result. If the cache already holds the same write, it
// skips decoding. For an absent key it returns an empty document and caches nothing. epoch must
// have been obtained before rev was read.
func (s *Store[D]) decodeAndCache(rev Revision, epoch uint64) (*cachedDoc[D], error) {
	if rev.Absent() {
		return &cachedDoc[D]{last: rev.Revision, doc: s.codec.New(), changed: changeTime(rev), epoch: epoch}, nil
	}
	writeID := rev.First(wire.HeaderCEID)
	if cached := s.cache.get(rev.Key, epoch); cached != nil && cached.revision == rev.Revision && cached.writeID == writeID && writeID != "" {
		return cached, nil
	}
	doc, err := s.codec.Decode(rev.Value)
	if err != nil {
		return nil, Corrupt(s.log.Bucket(), rev, err)
	}
	cached := &cachedDoc[D]{
		last: rev.Revision, revision: rev.Revision, previous: previousOf(rev), doc: doc, size: len(rev.Value),
		time: rev.Time, changed: changeTime(rev), writeID: writeID, epoch: epoch,
	}
	if earlier := s.cache.getIncludingStale(rev.Key, epoch); earlier != nil && cached.previous != 0 && earlier.backlog.last == cached.previous {
		// rev directly follows the last revision that the earlier backlog counts, so add rev to it.
		cached.backlog, _ = earlier.backlog.add(cached.last)
	}
	s.cache.put(rev.Key, cached)
	return cached, nil
}

// changeTime returns the later of the times at which rev was decided and stored. It ignores a writer's
// time that is implausible, because older releases take it from their own clocks.
func changeTime(rev Revision) time.Time {
	const maxAhead = 5 * time.Second
	if decided, err := time.Parse(time.RFC3339Nano, rev.First(wire.HeaderCETime)); err == nil && decided.After(rev.Time) && decided.Sub(rev.Time) < maxAhead {
		return decided
	}
	return rev.Time
}

// Corrupt returns the error for a stored revision that cannot be decoded.
func Corrupt(bucket string, rev Revision, cause error) *wire.Error {
	return wire.Errorf(wire.CorruptRecord, "the record of %s in %s cannot be decoded; inspect it with: nats kv get %s %s",
		rev.Key, bucket, bucket, rev.Key).Because(cause).
		With("bucket", bucket).With("key", rev.Key).With("revision", rev.Revision)
}
