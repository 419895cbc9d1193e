// Package store implements the compare-and-set loop through which Muster writes its records.
//
// A [Store] holds documents of one type in a key-value bucket, one document per key. Start with
// [Store.Update], which applies a pure function to a document and returns once the result is stored
// or turns out to be unchanged. [Store.View] reads a document, and [Log] is the interface to the
// bucket. In this package, the leader is the NATS server that leads the bucket's stream.
//
// The store guarantees the following:
//
//   - A document is only written on top of the revision it was computed from, so no update is lost.
//   - Changes to one key that are queued in this process are applied in order and stored together
//     as one revision (group commit), so that the writers of a hot key do not conflict with each
//     other.
//   - The latest document of a recently used key is cached. A cached document is either the base of
//     a write, whose revision the server checks, or is confirmed by the leader before it is returned.
//   - When a write is not acknowledged, the store searches the bucket for the write's id before it
//     reports a result. If the search is inconclusive, the error reports the outcome as unknown.
//   - The outcome of a request with an id is stored atomically with its change, in an idempotency
//     record. A retry of the request on any replica returns that outcome.
//   - A value that cannot be decoded is an error. It is never treated as absent or overwritten.
//
// A conflict means that another writer succeeded, so the system as a whole makes progress. The
// replica that lost rereads the document and retries with all queued changes.
//
// There are two known limitations. If an operator purges a key between an unacknowledged write and
// the search for that write, the outcome is unknown unless the request had an id. And a replica
// checks only every half second whether a bucket was deleted and recreated. Until that check, a
// document cached from the old bucket can overwrite a key that has reached the same revision number
// in the new bucket. Stop all replicas before you recreate a bucket.
package store

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/nats-io/nuid"
)

// Codec defines how documents of type D are created, decoded, encoded and copied. D is usually a
// pointer. A [Change] may modify its document in place; documents returned anywhere else are shared
// and must not be modified.
type Codec[D any] struct {
	New    func() D // returns the document for an absent key
	Decode func([]byte) (D, error)
	Encode func(D) []byte
	Clone  func(D) D             // returns a copy that is safe to modify while the original is being read
	TTL    func(D) time.Duration // time after the last write at which the document expires; nil for no expiry

	// Alone disables group commit, so that each change gets its own revision. Set it if a document
	// holds data that only the caller of one change may see. With group commit, all callers in a
	// group receive the document that results from the whole group.
	Alone bool

	// Isolated runs each key's changes on a goroutine of their own, so that a slow change does not
	// delay other keys, and bounds the time that a group spends in them. Set it for changes that users have written.
	Isolated bool

	// NoteOnly means that a repeated request needs only [Origin.Note]. Idempotency records then hold
	// no copy of the document, and the Result of a repeat is Partial.
	NoteOnly bool
}

// Change modifies doc in place and reports whether it did so. rev is the revision of the stored
// document, or 0 if the key is absent. A Change must be pure, because it is called again after
// every conflict, and it must leave doc untouched if it returns false or an error. The error is
// returned to the caller unchanged.
type Change[D any] func(doc D, rev uint64) (changed bool, err error)

// Origin describes the request behind a change. It is used to recognize a caller's retries and to
// fill in the headers of the new revision, which becomes an event if [Config.EventType] is set.
type Origin struct {
	RequestID string // Muster-Request-Id header, or derived from a trigger's source and id; may be empty
	MemoKey   string // key of the idempotency record; empty for a request without an id
	Digest    string // hash of the request body; reusing an id with a different digest is an error
	By        string // requesting user, if known; changes of different users never share a write
	Cause     string // CloudEvents id of the trigger; empty for an ordinary request
	Trace     string // W3C traceparent
	Trigger   bool   // the request is a trigger, so its idempotency record lasts [TriggerIdempotencyTTL]
	Lasting   bool   // the idempotency record lasts as long, although the request is no trigger
	Final     bool   // a rejection is remembered like a success, unless it is retryable
	Hops      int    // see [wire.HeaderHops]

	// Note, if not nil, points to a variable in which the change function stores additional result
	// data as JSON. The data is saved in the idempotency record and returned in [Result].
	Note *[]byte
}

// note returns the data that the most recent call of the change function stored in Note.
func (o Origin) note() []byte {
	if o.Note == nil {
		return nil
	}
	return *o.Note
}

// Result is the outcome of an update or a read.
type Result[D any] struct {
	Revision uint64    // revision of the document; 0 if the key is absent
	Changed  bool      // false if the document was already in the desired state
	Doc      D         // the document at Revision; shared, so it must not be modified
	Time     time.Time // when the document, or for a retry its idempotency record, was stored; zero if this update wrote the document
	Note     []byte    // additional result data; see [Origin]
	Partial  bool      // Doc is empty because this is a retry and the original revision is no longer stored
}

// Config holds the settings of a [Store]. All fields are optional.
type Config struct {
	EventType string        // CloudEvents type of each revision; empty if revisions are not events
	MemoTTL   time.Duration // lifetime of idempotency records
	Now       func() time.Time
	NewID     func() string                 // returns a globally unique write id
	Rand      func() float64                // returns a number in [0, 1), for jitter
	Log       func(msg string, args ...any) // not used by the store
}

// IdempotencyTTL is the default lifetime of an idempotency record.
const IdempotencyTTL = 10 * time.Minute

// TriggerWindow is how long after its first attempt a trigger may be attempted again.
const TriggerWindow = 24 * time.Hour

// TriggerIdempotencyTTL is the lifetime of a trigger's idempotency record. It exceeds TriggerWindow
// by a margin for clock skew.
const TriggerIdempotencyTTL = TriggerWindow + time.Hour

func (c Config) withDefaults() Config {
	c.MemoTTL = cmp.Or(c.MemoTTL, IdempotencyTTL)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.NewID == nil {
		c.NewID = nuid.Next
	}
	if c.Rand == nil {
		c.Rand = rand.Float64
	}
	return c
}

// Store holds documents of type D in one bucket. It is safe for concurrent use.
type Store[D any] struct {
	log     Log // the bucket
	codec   Codec[D]
	cfg     Config
	cache   *docCache[D]
	batcher *batcher // combines writes to different keys
	// eventsConsumer reports how far the events stream has copied the bucket, so that writes can
	// wait for that stream. It is nil unless log implements [Followed].
	eventsConsumer Followed

	mu         sync.Mutex
	queues     map[string]*keyQueue[D] // queued updates, by key
	readQueues map[string][]*viewer[D] // reads that wait for the next fetch from the leader, by key
	viewers    []*viewer[D]            // reads that wait for the leader to confirm a cached document
	confirmers []*confirmer            // running loops that serve viewers
}

// New returns a store for the bucket behind log. A panic in codec.Decode is treated as a decoding
// error.
func New[D any](log Log, codec Codec[D], cfg Config) *Store[D] {
	eventsConsumer, _ := log.(Followed)
	decode := codec.Decode
	codec.Decode = func(value []byte) (doc D, err error) {
		err = CatchPanic(func() (err error) { doc, err = decode(value); return err })
		return doc, err
	}
	return &Store[D]{
		log: log, codec: codec, cfg: cfg.withDefaults(),
		cache:          newDocCache[D](cacheBytes),
		batcher:        &batcher{log: log},
		eventsConsumer: eventsConsumer,
		queues:         map[string]*keyQueue[D]{},
		readQueues:     map[string][]*viewer[D]{},
	}
}

// MaxValue returns the size in bytes of the largest document that can be stored and sent.
func (s *Store[D]) MaxValue() int { return s.log.MaxValue() }

// Keys returns the sorted keys of all documents. The list may include deleted keys.
func (s *Store[D]) Keys(ctx context.Context) ([]string, error) { return s.log.Keys(ctx) }

// Update applies change to the document under key. It returns no later than when ctx ends. In that
// case the error is [wire.Contended] if the change has lost a conflict and no write of it is in
// flight, and otherwise [wire.DeadlineExceeded] with an "outcome" detail that states whether the
// change may be stored.
func (s *Store[D]) Update(ctx context.Context, key string, origin Origin, change Change[D]) (Result[D], error) {
	return wait(func(callback func(Result[D], error)) { s.UpdateThen(ctx, key, origin, change, callback) })
}

// UpdateThen is the asynchronous form of [Store.Update]. It returns immediately and passes the
// outcome to callback, which runs on a shared goroutine and must not block.
func (s *Store[D]) UpdateThen(ctx context.Context, key string, origin Origin, change Change[D], callback func(Result[D], error)) {
	s.submit(key, &waiter[D]{ctx: ctx, origin: origin, change: change, callback: callback})
}

// Position holds the current revision numbers of a key.
type Position struct {
	Revision uint64 // revision of the document; 0 if the key is absent
	Last     uint64 // latest revision of the key: the document's, or that of the tombstone that deleted it

	// Time is that of the key's latest change, by the server's clock; zero if there is none. It is at least
	// the [Decision.Time] of every earlier change.
	Time time.Time
}

// Decision is what the callback of [Store.UpdateAlone] or [Store.DecideThen] wants done with a
// document. The zero value leaves the stored document unchanged.
type Decision struct {
	Changed bool              // write the modified document
	Removed bool              // replace the document with a tombstone, whose event has no data
	Header  map[string]string // additional headers for the event
	With    []Entry           // other keys to write atomically with the document; a conflict on any causes a retry

	MarkerTTL time.Duration // lifetime of the tombstone if Removed is set; 0 for no expiry
	Time      time.Time     // of the change, by the server's clock; zero for the local time of the write
}

// UpdateAlone is like [Store.Update], for a change that has to read other data before it can
// decide, or that deletes the document. The change gets its own revision, and other writers of the
// key in this process wait until it is done. decide receives a copy of the document and is called
// again after every conflict.
func (s *Store[D]) UpdateAlone(ctx context.Context, key string, origin Origin, decide func(doc D, at Position) (Decision, error)) (Result[D], error) {
	return wait(func(callback func(Result[D], error)) {
		s.submit(key, &waiter[D]{ctx: ctx, origin: origin, decide: decide, alone: true, callback: callback})
	})
}

// DecideThen is like [Store.UpdateThen], for a change that may delete the document or write other
// keys with it. Unlike [Store.UpdateAlone], it takes part in group commit, so decide has the
// obligations of a [Change], and must reset a document that it deletes. If several changes of a
// group write the same other key, the last one wins.
func (s *Store[D]) DecideThen(ctx context.Context, key string, origin Origin, decide func(doc D, at Position) (Decision, error), callback func(Result[D], error)) {
	s.submit(key, &waiter[D]{ctx: ctx, origin: origin, decide: decide, callback: callback})
}

// Write stores keys that hold no document, like [Log.Write]. It makes one attempt, which waits for its turn
// among the store's other writes and may share their batch.
func (s *Store[D]) Write(ctx context.Context, entries []Entry) (uint64, error) {
	if !Awaited(ctx) {
		return 0, errExpired()
	}
	deadline, _ := ctx.Deadline()
	return s.batcher.write(&submission{entries: entries, deadline: deadline, eventless: true})
}

// submit queues w, a pending change, and arranges for w.abandon to fail it with a timeout error
// when its context ends.
func (s *Store[D]) submit(key string, w *waiter[D]) {
	if !Awaited(w.ctx) {
		w.abandon()
		return
	}
	w.stop = afterDone(w.ctx, w.abandon)
	s.enqueue(key, w)
}

// wait calls the asynchronous function f and blocks until f invokes its callback.
func wait[R any](f func(callback func(R, error))) (R, error) {
	type outcome struct {
		r   R
		err error
	}
	done := make(chan outcome, 1)
	f(func(r R, err error) { done <- outcome{r, err} })
	o := <-done
	return o.r, o.err
}

// afterDone is like [context.AfterFunc], but prefers the context's own AfterFunc method, which
// avoids starting a goroutine.
func afterDone(ctx context.Context, f func()) (stop func() bool) {
	if custom, ok := ctx.(interface{ AfterFunc(func()) func() bool }); ok {
		return custom.AfterFunc(f)
	}
	return context.AfterFunc(ctx, f)
}
