package store_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/go-json-experiment/json"
	"pgregory.net/rapid"

	"muster/runtime/store"
	"muster/wire"
)

// tally is the document: how often each change took effect.
type tally map[string]int

var codec = store.Codec[tally]{
	New: func() tally { return tally{} },
	Decode: func(b []byte) (tally, error) {
		d := tally{}
		err := json.Unmarshal(b, &d)
		return d, err
	},
	Encode: func(d tally) []byte {
		b, err := json.Marshal(d, json.Deterministic(true))
		if err != nil {
			panic(err) // encoding a map of numbers cannot fail
		}
		return b
	},
	Clone: maps.Clone[tally],
}

// network simulates the connection between two stores and their shared bucket. Each call blocks
// until the test chooses its fate. Only the test's goroutine accesses the bucket.
type network struct {
	bucket *store.Memory
	calls  chan *call
	late   []*call // writes that timed out and may still arrive

	revisions map[uint64]revision // every revision ever stored, including tombstones
	last      map[string]uint64   // latest revision of each key
}

type revision struct {
	store.Revision
	follows uint64
	manual  bool // written by an operator instead of a store
	doc     tally
}

// call is one request of a store.
type call struct {
	entries []store.Entry // of a write
	read    func() (store.Revision, error)
	reply   chan reply
}

type reply struct {
	number uint64
	rev    store.Revision
	err    error
}

func newNetwork() *network {
	return &network{
		bucket: store.NewMemory("bucket"), calls: make(chan *call),
		revisions: map[uint64]revision{}, last: map[string]uint64{},
	}
}

// networkLog is a [store.Log] that reaches the bucket through the simulated network.
type networkLog struct {
	*store.Memory
	n *network
}

func (p networkLog) roundTrip(c *call) reply {
	c.reply = make(chan reply, 1)
	p.n.calls <- c
	return <-c.reply
}

func (p networkLog) Last(ctx context.Context, key string) (store.Revision, error) {
	a := p.roundTrip(&call{read: func() (store.Revision, error) { return p.Memory.Last(ctx, key) }})
	return a.rev, a.err
}

func (p networkLog) After(ctx context.Context, key string, rev uint64) (store.Revision, error) {
	a := p.roundTrip(&call{read: func() (store.Revision, error) { return p.Memory.After(ctx, key, rev) }})
	return a.rev, a.err
}

func (p networkLog) At(ctx context.Context, rev uint64) (store.Revision, error) {
	a := p.roundTrip(&call{read: func() (store.Revision, error) { return p.Memory.At(ctx, rev) }})
	return a.rev, a.err
}

func (p networkLog) Write(_ context.Context, entries []store.Entry) (uint64, error) {
	a := p.roundTrip(&call{entries: entries})
	return a.number, a.err
}

func (p networkLog) Send(e store.Entry, then func(uint64, error)) {
	go func() { then(p.Write(context.Background(), []store.Entry{e})) }()
}

// Possible fates of a call.
const (
	arrives          = iota
	replyLost        // the call is executed, but its reply is lost
	requestLost      // the call times out; a write may still arrive later
	spuriousConflict // the server reports a conflict with an in-flight write
	disconnected     // the call is not sent
	fates
)

var errDisconnected = wire.Errorf(wire.Unavailable, "not connected").With("reason", wire.NotConnected)

// complete finishes a call with the given fate.
func (n *network) complete(t rapid.TB, c *call, fate int) {
	switch {
	case fate == disconnected:
		c.reply <- reply{err: errDisconnected}
	case c.read != nil && (fate == replyLost || fate == requestLost):
		c.reply <- reply{err: errors.New("no answer")}
	case c.read != nil:
		rev, err := c.read()
		c.reply <- reply{rev: rev, err: err}
	case fate == spuriousConflict:
		c.reply <- reply{err: &store.Conflict{}}
	case fate == requestLost:
		n.late = append(n.late, c)
		c.reply <- reply{err: store.ErrUnacknowledged}
	default:
		number, err := n.write(t, c.entries)
		if fate == replyLost {
			err = store.ErrUnacknowledged
		}
		c.reply <- reply{number: number, err: err}
	}
}

// write applies a write to the bucket and records the new revisions.
func (n *network) write(t rapid.TB, entries []store.Entry) (uint64, error) {
	last, err := n.bucket.Write(context.Background(), entries)
	if err != nil {
		return 0, err
	}
	for i, e := range entries {
		n.record(t, revision{
			Revision: store.Revision{Key: e.Key, Revision: last - uint64(len(entries)-1-i), Value: e.Value, Header: e.Header},
			follows:  e.Follows,
		})
	}
	return last, nil
}

func (n *network) record(t rapid.TB, r revision) {
	t.Helper()
	n.revisions[r.Revision.Revision] = r
	if !wire.ValidName(r.Key) { // an idempotency record
		return
	}
	r.doc = tally{}
	if !r.Marker {
		var err error
		if r.doc, err = codec.Decode(r.Value); err != nil {
			t.Fatalf("stored under %s: %q", r.Key, r.Value)
		}
	}
	if !r.manual && r.follows != n.last[r.Key] {
		t.Fatalf("revision %d of %s follows %d, the last was %d", r.Revision.Revision, r.Key, r.follows, n.last[r.Key])
	}
	n.revisions[r.Revision.Revision] = r
	n.last[r.Key] = r.Revision.Revision
}

// editManually puts, deletes or purges key, as an operator would with "nats kv".
func (n *network) editManually(t rapid.TB, key, action string) {
	switch action {
	case "put":
		n.bucket.Put(key, []byte(`{"operator":1}`))
	default:
		n.bucket.Delete(key, action == "purge")
	}
	r, err := n.bucket.Last(context.Background(), key)
	if err != nil {
		t.Fatal(err)
	}
	n.record(t, revision{Revision: r, manual: true})
}

// effects counts how often each change took effect, by comparing each revision that a store wrote
// with its predecessor.
func (n *network) effects() map[string]int {
	effects := map[string]int{}
	for _, r := range n.revisions {
		if r.manual {
			continue
		}
		for name, count := range r.doc {
			effects[name] += count - n.revisions[r.follows].doc[name]
		}
	}
	return effects
}

// checkChain verifies that each revision written by a store names its predecessor and loses none of
// the predecessor's changes.
func (n *network) checkChain(t rapid.TB) {
	t.Helper()
	numbers := slices.Sorted(maps.Keys(n.revisions))
	for _, number := range numbers {
		r := n.revisions[number]
		if r.manual || !wire.ValidName(r.Key) {
			continue
		}
		if previous := r.Header[wire.HeaderCEPrevious]; len(previous) != 1 || previous[0] != strconv.FormatUint(r.follows, 10) {
			t.Errorf("revision %d names the predecessor %q, want %d", number, previous, r.follows)
		}
		for name, count := range n.revisions[r.follows].doc {
			if r.doc[name] < count {
				t.Errorf("revision %d has lost %s, which revision %d had", number, name, r.follows)
			}
		}
	}
}

// collectCalls appends incoming calls to waiting until no call has arrived for the quiet period.
func (n *network) collectCalls(waiting []*call, quiet time.Duration) []*call {
	for {
		select {
		case c := <-n.calls:
			waiting = append(waiting, c)
		case <-time.After(quiet):
			return waiting
		}
	}
}
