// Package store holds the product's one compare-and-set loop.
//
// A [Store] keeps documents of one kind in a bucket, one a key. [Store.Update] takes a pure change and returns once the
// change is stored, or was found to change nothing. What always holds:
//
//   - A document is written only over the revision it was computed from. Nobody's change is lost.
//   - Changes of one key that wait in this process are applied to one document in order and written once (group commit),
//     so that writers of a hot key share its conflicts instead of fighting each other.
//   - The last document of a hot key is kept as a guess. A guess is only the base of a write, which the server checks; an
//     answer that writes nothing is given after the leader confirmed the guess.
//   - A write without an answer is looked for by its write id before anything is said about it. What stays unknown is
//     said to be unknown.
//   - The outcome of a request with an id is written with its change, or not at all, and found by a retry on any replica.
//   - A value that cannot be decoded is an error, never "absent", and never overwritten.
//
// What makes progress: a lost race means that another writer won; a replica reads again and comes back with everything
// that waits. The gaps: an operator who purges a key between a write without answer and the look for it makes that
// outcome unknown, unless the request had an id. And a bucket of record that is deleted and made anew within the half
// second between two looks at it may have a guess of the old one written over a key that is at the same revision again;
// stop the functions before you make one anew.
package store

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/nats-io/nuid"
)

// Codec is how documents of one kind are made, read, copied and written. D is usually a pointer; a document given to a
// [Change] may be changed in place, one given to anybody else is shared and must not be.
type Codec[D any] struct {
	New    func() D // the document of a key that holds nothing
	Decode func([]byte) (D, error)
	Encode func(D) []byte
	Clone  func(D) D             // a copy that can be changed while the original is read
	TTL    func(D) time.Duration // after which the document is gone unless it is written again; nil: never

	// Alone has each change be a revision of its own, for documents that hold what only the caller of that change may know.
	// Otherwise callers whose changes are written together are all told the document that came out in the end.
	Alone bool
}

// Change changes a document in place and tells whether it did. rev is the revision that the document was stored at, 0
// for a key that holds nothing. It must be pure, since it is called again whenever another writer came first, and it
// must leave the document as it was when it returns false or an error. The error goes to the caller as it is.
type Change[D any] func(doc D, rev uint64) (changed bool, err error)

// Origin is where a change comes from: what makes its retry recognisable, and what its event tells.
type Origin struct {
	RequestID string // the caller's Muster-Request-Id, or what a trigger's source and id make; "" for none
	MemoKey   string // where the outcome is remembered; "" for a request without an id
	Digest    string // of the request's content; the same id with another digest is refused
	By        string // who asks for it; "" when nobody says. One write carries the changes of one alone
	Cause     string // CloudEvents id of the trigger; "" for a request
	Trace     string // W3C traceparent

	// Note is where the change puts what else is to be told of it, as JSON. It is remembered with the outcome. Nil for nothing.
	Note *[]byte
}

// note is what the last application of the change put there.
func (o Origin) note() []byte {
	if o.Note == nil {
		return nil
	}
	return *o.Note
}

// Result is the outcome of an update or a view.
type Result[D any] struct {
	Revision uint64    // of the document; 0 for none
	Changed  bool      // false: the document was found as wanted, nothing was written
	Doc      D         // the document at Revision; shared, not to be changed
	Time     time.Time // by the server's clock: of a view, when the document was stored; of a retry, when its first attempt was
	Note     []byte    // what the change told beside: see [Origin]
	Partial  bool      // a retry found its outcome, but the document of that revision is no longer stored: Doc is empty
}

// Config is what differs between stores.
type Config struct {
	EventType string        // CloudEvents type of a revision
	MemoTTL   time.Duration // how long outcomes are remembered
	Now       func() time.Time
	NewID     func() string // makes write ids, unique in the world
	Rand      func() float64
	Log       func(msg string, args ...any) // state changes and surprises
}

// MemoTTL is how long the outcome of a request with an id is remembered.
const MemoTTL = 10 * time.Minute

func (c Config) withDefaults() Config {
	if c.MemoTTL == 0 {
		c.MemoTTL = MemoTTL
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.NewID == nil {
		c.NewID = nuid.Next
	}
	if c.Rand == nil {
		c.Rand = rand.Float64
	}
	if c.Log == nil {
		c.Log = func(string, ...any) {}
	}
	return c
}

// Store keeps documents of kind D in one bucket. It is safe for any number of goroutines.
type Store[D any] struct {
	log      Log
	codec    Codec[D]
	cfg      Config
	guesses  *guesses[D]
	batches  *batcher
	followed Followed // nil: nobody reads every revision

	mu       sync.Mutex
	lanes    map[string]*lane[D]
	readings map[string]*reading[D]
	viewers  []*viewer[D] // wait for their guesses to be confirmed
	rounds   []*round     // of confirming, under way
}

// New makes a store on a bucket's log.
func New[D any](log Log, codec Codec[D], cfg Config) *Store[D] {
	followed, _ := log.(Followed)
	decode := codec.Decode
	codec.Decode = func(value []byte) (doc D, err error) {
		err = Try(func() (err error) { doc, err = decode(value); return err })
		return doc, err
	}
	return &Store[D]{
		log: log, codec: codec, cfg: cfg.withDefaults(),
		guesses:  newGuesses[D](guessBytes),
		batches:  &batcher{log: log},
		followed: followed,
		lanes:    map[string]*lane[D]{},
		readings: map[string]*reading[D]{},
	}
}

// MaxValue is the size in bytes of the largest document that can be stored and sent.
func (s *Store[D]) MaxValue() int { return s.log.MaxValue() }

// Keys lists the keys of all documents in order. It may name some that were removed by hand.
func (s *Store[D]) Keys(ctx context.Context) ([]string, error) { return s.log.Keys(ctx) }

// Update applies change to the document under key. It returns before ctx ends; then with [wire.DeadlineExceeded] and
// what is known of the outcome, or [wire.Contended] when others kept winning.
func (s *Store[D]) Update(ctx context.Context, key string, from Origin, change Change[D]) (Result[D], error) {
	return wait(func(then func(Result[D], error)) { s.UpdateThen(ctx, key, from, change, then) })
}

// UpdateThen is Update for those who have many under way: it returns at once and calls then with the outcome, on a
// goroutine that serves others too.
func (s *Store[D]) UpdateThen(ctx context.Context, key string, from Origin, change Change[D], then func(Result[D], error)) {
	s.begin(key, &waiter[D]{ctx: ctx, from: from, change: change, then: then})
}

// Position is where a key stands.
type Position struct {
	Revision uint64 // of its document; 0 for none
	Last     uint64 // the same, or that of the marker which removed it
}

// Verdict is what is to become of a document. The zero value leaves it as it was stored.
type Verdict struct {
	Changed bool
	Removed bool              // a marker takes its place: an event without data
	Header  map[string]string // further attributes of the event
	With    []Entry           // other keys, written with it or not at all; a conflict over one is a lost race

	MarkerTTL time.Duration // with Removed: how long the marker stays; 0 for ever
}

// UpdateAlone is Update for a change that must read before it can decide, or removes the document. It is a revision of its own, and
// the other writers of the key in this process wait meanwhile. decide gets a copy, and is called again whenever another process came first.
func (s *Store[D]) UpdateAlone(ctx context.Context, key string, from Origin, decide func(doc D, at Position) (Verdict, error)) (Result[D], error) {
	return wait(func(then func(Result[D], error)) {
		s.begin(key, &waiter[D]{ctx: ctx, from: from, decide: decide, then: then})
	})
}

func (s *Store[D]) begin(key string, w *waiter[D]) {
	if !Awaited(w.ctx) {
		w.stop = func() bool { return true }
		w.giveUp()
		return
	}
	w.stop = atDeadline(w.ctx, w.giveUp)
	s.enqueue(key, w)
}

// wait calls f and waits for what it hands to its callback.
func wait[D any](f func(then func(Result[D], error))) (Result[D], error) {
	type outcome struct {
		r   Result[D]
		err error
	}
	done := make(chan outcome, 1)
	f(func(r Result[D], err error) { done <- outcome{r, err} })
	o := <-done
	return o.r, o.err
}

// atDeadline calls f once ctx ends, unless it is stopped before.
func atDeadline(ctx context.Context, f func()) (stop func() bool) {
	if own, ok := ctx.(interface{ AfterFunc(func()) func() bool }); ok { // without the goroutine of context.AfterFunc
		return own.AfterFunc(f)
	}
	return context.AfterFunc(ctx, f)
}
