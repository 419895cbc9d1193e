package watch

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/internal/reader"
	"muster/runtime/link"
	"muster/runtime/server"
	"muster/wire"
)

// Timing and limits of a Mirror. Its consumer's heartbeats are more frequent than those of
// [Follow], which watches a single key, because a Mirror must report promptly that it may be stale.
const (
	mirrorHeartbeat   = 300 * time.Millisecond
	mirrorIdleTimeout = 1500 * time.Millisecond // the mirror is stale after this long without a message or heartbeat
	mirrorRetryDelay  = 250 * time.Millisecond
	mirrorGrace       = 4 * time.Second // how long keys missing from a recreated bucket are kept
	mirrorMaxPending  = 256 << 20       // bytes that may be received but not yet processed
	mirrorMaxLag      = 2 * time.Second // allowed lag behind the stream leader; a healthy follower needs under 1 s
)

// Mirror is an in-memory copy of a KV bucket with parsed values. It is not a JetStream mirror.
// Reads never wait for the network: while the bucket is unreachable they return the last known
// contents, and [Mirror.Stale] reports that these may be stale. Keys are grouped by their first
// dot-separated token.
//
// The mirror reads the bucket in numbered rounds. Each round uses a new consumer, which delivers a
// snapshot (the last revision of every key) and then live updates.
type Mirror[T any] struct {
	link        *link.Link
	bucket      string
	filter      string // subject filter of the keys to copy
	leader      Leader
	parse       func([]byte) (T, error)
	onChange    func(group string)                      // see NewMirror
	keepDeleted func(group string) bool                 // see NewMirror
	onInternal  func(r wire.Revision, stored time.Time) // see Mirror.OnInternalKey

	groups sync.Map // group name to []Item[T], sorted by key; stored slices are immutable

	cached atomic.Pointer[staleness] // the last result of Stale

	mu          sync.Mutex
	state       syncState                     // progress of the current round, and whether the mirror is up to date
	unmerged    map[string]map[string]Item[T] // pending updates of large groups, by group and key
	hasUnmerged atomic.Bool                   // unmerged is not empty; read without mu

	// Revisions of a snapshot that is still loading. Only the callbacks in Run use these fields.
	staged         map[string]Item[T] // by key
	stagedInternal []func()           // deferred calls of onInternal
}

// Item is one key in a [Mirror].
type Item[T any] struct {
	Key      string
	Value    T
	Err      error // set if the value could not be parsed
	Revision uint64
	Stored   time.Time // when the revision was written, on the local monotonic clock
	Gone     bool      // the key was deleted or has expired; Value is its last value

	round      uint64    // the last round that delivered this revision
	live       bool      // received as a live update; otherwise Stored is estimated from serverTime
	serverTime time.Time // the server's timestamp; tells equal revision numbers of a recreated bucket apart
}

// Leader provides the latest known state of a bucket's stream, according to the stream's leader.
// The implementation, normally a kv.Bucket, polls the leader in the background; Told must not
// block.
type Leader interface{ Told() StreamState }

// StreamState is the latest known state of a bucket's stream; see [Leader].
type StreamState struct {
	server.Tip        // the end of the stream at the last successful poll
	Past       uint64 // incremented whenever the bucket is recreated or loses its newest revisions
	Err        error  // why the bucket is unusable; nil if it is usable
}

// NewMirror returns a mirror of the keys of a bucket whose subjects match filter. The mirror is
// empty until [Mirror.Run] is called.
//
// onChange is called after a group has changed and must not block. keepDeleted reports whether the
// deleted keys of a group are retained, marked [Item.Gone]. Both may be nil.
func NewMirror[T any](l *link.Link, bucket, filter string, leader Leader, parse func([]byte) (T, error), onChange func(group string), keepDeleted func(group string) bool) *Mirror[T] {
	return &Mirror[T]{link: l, bucket: bucket, filter: filter, leader: leader, parse: parse, onChange: onChange, keepDeleted: keepDeleted}
}

// OnInternalKey sets a callback for internal keys: keys with a token that is not a valid name (see
// [wire.ValidName]). The mirror does not store such keys. The callback receives each revision and
// the local time at which it was written, and must not block. Call OnInternalKey before Run.
func (m *Mirror[T]) OnInternalKey(onInternal func(r wire.Revision, stored time.Time)) {
	m.onInternal = onInternal
}

// Group returns the items of a group, sorted by key. The slice is shared and must not be modified.
func (m *Mirror[T]) Group(name string) []Item[T] {
	if m.hasUnmerged.Load() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.merge(name)
	}
	return m.merged(name)
}

// Get returns the item for one key and whether it exists. Unlike Group, it never copies the group.
func (m *Mirror[T]) Get(key string) (Item[T], bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lookup(groupOf(key), key)
}

// merged returns a group's items without its unmerged updates.
func (m *Mirror[T]) merged(name string) []Item[T] {
	if g, ok := m.groups.Load(name); ok {
		return g.([]Item[T])
	}
	return nil
}

// Groups returns the sorted names of all groups.
func (m *Mirror[T]) Groups() []string {
	var names []string
	m.groups.Range(func(name, _ any) bool { names = append(names, name.(string)); return true })
	slices.Sort(names)
	return names
}

// Run keeps the mirror up to date until ctx is done.
func (m *Mirror[T]) Run(ctx context.Context) {
	var start reader.Start // of the current round
	var round uint64
	r := reader.Reader{
		Link: m.link, Name: "mirror", Stream: wire.BucketStream(m.bucket), Filter: m.filter, Policy: jetstream.DeliverLastPerSubjectPolicy,
		Heartbeat: mirrorHeartbeat, IdleTimeout: mirrorIdleTimeout, MaxPendingBytes: mirrorMaxPending,
		// Strict: a gap in the consumer's sequence or a reconnect ends the round and calls OnError
		Lifetime: consumerLifetime, Strict: true, RetryDelay: mirrorRetryDelay,
		Epoch: func() uint64 { return m.leader.Told().Past }, // the round ends when this value changes
		OnStart: func(s reader.Start) error {
			start, m.staged, m.stagedInternal = s, map[string]Item[T]{}, nil
			m.mu.Lock()
			defer m.mu.Unlock()
			round = m.state.startRound(s.Leader, s.Reconnects, s.Time)
			return nil
		},
		OnMessage: func(msg *nats.Msg, meta *nats.MsgMetadata) error {
			stored, live := time.Now(), m.loaded()
			if !live { // a snapshot revision may be old: convert its timestamp to the local monotonic clock
				stored = earlier(stored, start.Time.Add(meta.Timestamp.Sub(start.Time)-start.ClockOffset))
			}
			m.apply(server.Revision(m.bucket, msg, meta), round, stored, live)
			return m.advance(round, meta.Sequence.Stream, meta.NumPending == 0)
		},
		OnHeartbeat: func(seq uint64) error { return m.advance(round, seq, true) },
		OnError: func(err error) {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.state.markUnsynced(err)
		},
	}
	r.Loop(ctx) // runs one round after another, each for about Lifetime or until an error
}

// loaded reports whether the current round's snapshot is complete.
func (m *Mirror[T]) loaded() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.loaded
}

// advance records that every revision up to seq was received. drained means that the consumer has
// nothing more to deliver. If the snapshot is now complete, advance makes it visible to readers and
// removes the keys that the snapshot lacks, after a grace period if the bucket was recreated. It
// returns an error, which ends the round, if the consumer's server lags too far behind the stream
// leader.
func (m *Mirror[T]) advance(round, seq uint64, drained bool) error {
	leader := m.leader.Told()
	now := time.Now()
	m.mu.Lock()
	justLoaded := m.state.advance(seq, drained, leader.Tip, now)
	graceLeft := m.state.graceLeft(now)
	lagging := drained && m.state.lagging(now) // unless drained, the missing revisions may be in transit
	if lagging {
		// confirmedAt is when the mirror was last known to be up to date. Set it back to when the
		// consumer last matched the leader, because later heartbeats came from a lagging server.
		m.state.confirmedAt = m.state.caughtUpAt
		m.state.markUnsynced(m.errLagging())
	}
	m.mu.Unlock()
	if justLoaded {
		m.commitStaged()
	}
	switch {
	case lagging:
		return m.errLagging()
	case justLoaded && graceLeft > 0:
		time.AfterFunc(graceLeft, func() { m.removeMissing(round) })
	case justLoaded:
		m.removeMissing(round)
	}
	return nil
}

func (m *Mirror[T]) keepsDeleted(group string) bool {
	return m.keepDeleted != nil && m.keepDeleted(group)
}

// removeMissing removes, or marks as Gone, the items that the given round did not deliver, and then
// marks the mirror as synced.
func (m *Mirror[T]) removeMissing(round uint64) {
	for _, group := range m.Groups() {
		keep := m.keepsDeleted(group)
		m.update(group, func(items []Item[T]) []Item[T] {
			if !slices.ContainsFunc(items, func(i Item[T]) bool { return i.round < round && !(keep && i.Gone) }) {
				return nil // leave the group unchanged
			}
			items = slices.Clone(items)
			if !keep {
				return slices.DeleteFunc(items, func(i Item[T]) bool { return i.round < round })
			}
			for i := range items {
				items[i].Gone = items[i].Gone || items[i].round < round
			}
			return items
		})
	}
	m.mu.Lock()
	m.state.markSynced(round, time.Now())
	m.mu.Unlock()
}
