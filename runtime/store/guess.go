package store

import (
	"container/list"
	"sync"
	"time"

	"muster/wire"
)

// guessBytes bounds the documents kept as guesses, by their stored size and entryOverhead each: some 6,000 small ones.
// Decoded they take a few times as much, and a replica is to stay under 60 MB.
const guessBytes = 2 << 20

// guess is the last document seen of a key. It may be old, and is never taken for the truth.
type guess[D any] struct {
	last     uint64 // the key's last revision, which a write must follow: the document's or a marker's
	revision uint64 // the document's, 0 when the key holds none
	previous uint64 // the key's revision before last, 0 when that is not known
	doc      D
	size     int
	time     time.Time // when it was stored, zero for one written here
	writeID  string    // which write it came from: revisions of a bucket made anew begin again
	epoch    uint64    // of the log, when it was seen
	unread   unread    // of its key, as of last
}

// guesses keeps the most recently used ones.
type guesses[D any] struct {
	mu    sync.Mutex
	limit int
	size  int
	byKey map[string]*list.Element
	order *list.List // most recent first
}

type guessEntry[D any] struct {
	key   string
	g     *guess[D]
	wrong bool // another revision has followed it
}

func newGuesses[D any](limit int) *guesses[D] {
	return &guesses[D]{limit: limit, byKey: map[string]*list.Element{}, order: list.New()}
}

// get returns the guess of a key as seen in this epoch of the log, or nil.
func (c *guesses[D]) get(key string, epoch uint64) *guess[D] {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.byKey[key]
	if !ok {
		return nil
	}
	g := e.Value.(*guessEntry[D]).g
	if g.epoch != epoch {
		c.remove(e)
		return nil
	}
	if e.Value.(*guessEntry[D]).wrong {
		return nil
	}
	c.order.MoveToFront(e)
	return g
}

// former is what was last seen of a key in this epoch, also if it proved wrong; or nil.
func (c *guesses[D]) former(key string, epoch uint64) *guess[D] {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.byKey[key]; ok && e.Value.(*guessEntry[D]).g.epoch == epoch {
		return e.Value.(*guessEntry[D]).g
	}
	return nil
}

// put keeps g unless a newer one of its epoch is known.
func (c *guesses[D]) put(key string, g *guess[D]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.byKey[key]; ok {
		old := e.Value.(*guessEntry[D])
		if !old.wrong && old.g.epoch == g.epoch && old.g.last > g.last {
			return
		}
		c.size += g.size - old.g.size
		old.g, old.wrong = g, false
		c.order.MoveToFront(e)
	} else {
		c.size += g.size + entryOverhead
		c.byKey[key] = c.order.PushFront(&guessEntry[D]{key: key, g: g})
	}
	for c.size > c.limit && c.order.Len() > 1 {
		c.remove(c.order.Back())
	}
}

// drop takes back the guess of a key: it proved wrong. What it knows of unread revisions stays.
func (c *guesses[D]) drop(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.byKey[key]; ok {
		e.Value.(*guessEntry[D]).wrong = true
	}
}

func (c *guesses[D]) remove(e *list.Element) {
	ge := c.order.Remove(e).(*guessEntry[D])
	delete(c.byKey, ge.key)
	c.size -= ge.g.size + entryOverhead
}

// entryOverhead is about what a kept guess costs beside its document, in bytes.
const entryOverhead = 256

// document decodes a revision, or takes the guess if it is of that very write. epoch is the log's before rev was read.
func (s *Store[D]) document(rev Revision, epoch uint64) (*guess[D], error) {
	if rev.Absent() {
		return &guess[D]{last: rev.Revision, doc: s.codec.New(), epoch: epoch}, nil
	}
	writeID := rev.First(wire.HeaderCEID)
	if g := s.guesses.get(rev.Key, epoch); g != nil && g.revision == rev.Revision && g.writeID == writeID && writeID != "" {
		return g, nil
	}
	doc, err := s.codec.Decode(rev.Value)
	if err != nil {
		return nil, Corrupt(s.log.Bucket(), rev, err)
	}
	g := &guess[D]{
		last: rev.Revision, revision: rev.Revision, previous: previousOf(rev), doc: doc, size: len(rev.Value),
		time: rev.Time, writeID: writeID, epoch: epoch,
	}
	if former := s.guesses.former(rev.Key, epoch); former != nil && g.previous != 0 && former.unread.last == g.previous {
		g.unread, _ = former.unread.next(g.last) // one write came between: nobody need be asked how many are unread
	}
	s.guesses.put(rev.Key, g)
	return g, nil
}

// Corrupt is the error for a stored revision that cannot be read.
func Corrupt(bucket string, rev Revision, cause error) *wire.Error {
	return wire.Errorf(wire.CorruptRecord, "the record of %s in %s cannot be read; look at it with: nats kv get %s %s",
		rev.Key, bucket, bucket, rev.Key).Because(cause).
		With("bucket", bucket).With("key", rev.Key).With("revision", rev.Revision)
}
