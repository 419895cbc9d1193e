package watch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/link"
	"muster/runtime/server"
	"muster/wire"
)

// How a mirror hears. Unlike a follower it is asked how sure it is, so its watch gives signs of life more often.
const (
	mirrorHeartbeat = 300 * time.Millisecond
	mirrorSilence   = 1500 * time.Millisecond // without a sign it is not sure of anything
	mirrorRetry     = 250 * time.Millisecond
	mirrorGrace     = 4 * time.Second // what a bucket that was made anew does not hold is doubtful that long
	mirrorPending   = 256 << 20       // bytes that were sent and not taken yet
	mirrorBehind    = 2 * time.Second // what the leader had so long ago must have been heard; a follower hears within 1 s
)

// Mirror is what a bucket holds, as this process sees it: kept in memory, parsed, and read without waiting. Keys are
// grouped by their first name. It tells how sure it is; see [Mirror.Doubt]. What is read is the last that was heard, never
// less: while the bucket cannot be seen, all stays as it was.
type Mirror[T any] struct {
	link   *link.Link
	bucket string
	names  string // the subjects of keys that callers name
	leader Leader
	parse  func([]byte) (T, error)
	heard  func(group string)      // called when something about a group has changed; it must not wait
	keep   func(group string) bool // whether keys that are gone stay, marked so; nil: none do
	own    func(r wire.Revision, stored time.Time)

	groups sync.Map // name to []Item[T], never changed once stored

	told atomic.Pointer[verdict] // the last verdict, for a moment

	mu       sync.Mutex
	covers   coverage
	aside    map[string]map[string]Item[T] // by group and key: news of large groups that nobody has read yet
	anyAside atomic.Bool

	arriving map[string]Item[T] // what a round that is not whole has heard, by key; only the watch uses it and the next
	owned    []func()           // calls of own that wait for the same
}

// Item is one key as a mirror knows it.
type Item[T any] struct {
	Key      string
	Value    T
	Err      error // Value could not be parsed
	Revision uint64
	Stored   time.Time // when, by this process's clock: a time that survives steps of any clock
	Gone     bool      // the key is there no more; Value is what it was

	round   uint64
	live    bool      // it was heard as it was stored; else Stored is what the server's clock says
	arrived time.Time // by the server's clock: what tells revisions of a bucket made anew from those before
}

// Leader is what the leader of a bucket's stream has told last. Somebody else asks it.
type Leader interface{ Told() Told }

// Told is where the stream ended then.
type Told struct {
	server.Tip
	Past uint64 // counts how often what the bucket held was no longer what it had held before and more
	Err  error  // why it cannot be used
}

// NewMirror makes a mirror of a bucket, or of what it has under some subjects. It sees nothing before it runs.
func NewMirror[T any](l *link.Link, bucket, names string, leader Leader, parse func([]byte) (T, error), heard func(group string), keep func(group string) bool) *Mirror[T] {
	return &Mirror[T]{link: l, bucket: bucket, names: names, leader: leader, parse: parse, heard: heard, keep: keep}
}

// Own has hear called with each revision of keys that are none of callers' names, and when it was stored by this process's clock. The
// mirror keeps nothing of them. It is set before the mirror runs, and hear must not wait.
func (m *Mirror[T]) Own(hear func(r wire.Revision, stored time.Time)) { m.own = hear }

// Group returns the keys of a group in order. The slice is shared and must not be changed.
func (m *Mirror[T]) Group(name string) []Item[T] {
	if m.anyAside.Load() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.merge(name)
	}
	return m.merged(name)
}

// Get returns one key, at a cost that does not grow with its group.
func (m *Mirror[T]) Get(key string) (Item[T], bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.item(groupOf(key), key)
}

func (m *Mirror[T]) merged(name string) []Item[T] {
	if g, ok := m.groups.Load(name); ok {
		return g.([]Item[T])
	}
	return nil
}

// Groups lists the names of all groups, in order.
func (m *Mirror[T]) Groups() []string {
	var names []string
	m.groups.Range(func(name, _ any) bool { names = append(names, name.(string)); return true })
	slices.Sort(names)
	return names
}

// Run keeps the mirror until ctx ends.
func (m *Mirror[T]) Run(ctx context.Context) {
	links := m.link.NC.StatusChanged(nats.CONNECTED, nats.RECONNECTING, nats.DISCONNECTED)
	defer m.link.NC.RemoveStatusListener(links)
	deleted := make(chan *nats.Msg, 4)
	advised, err := m.link.NC.ChanSubscribe(wire.StreamDeleted(wire.BucketStream(m.bucket)), deleted)
	if err == nil { // without it a deleted bucket is noticed a little later, when it gives no sign of life
		defer advised.Unsubscribe() //nolint:errcheck // the connection is gone then, and the subscription with it
	}
	ends := make(chan error)
	go func() {
		for {
			var err error
			select {
			case <-ctx.Done():
				return
			case status := <-links:
				err = fmt.Errorf("the link to NATS changed: %s", status)
			case <-deleted:
				err = errStreamDeleted
			}
			select {
			case <-ctx.Done():
				return
			case ends <- err:
			}
		}
	}()
	for ctx.Err() == nil {
		err := m.watch(ctx, ends)
		if err == nil {
			continue
		}
		m.lost(err)
		select {
		case <-ctx.Done():
		case <-ends: //nolint:errcheck // whatever it was, it is looked at again
		case <-time.After(mirrorRetry):
		}
	}
}

// lost makes the mirror doubtful: what it is to hear it may not have heard.
func (m *Mirror[T]) lost(why error) {
	m.mu.Lock()
	m.covers.lose(why)
	m.mu.Unlock()
}

var errStreamDeleted = errors.New("the bucket was deleted")

// watch reads the bucket and then hears it until followPoll is over, which is no error, or it cannot.
func (m *Mirror[T]) watch(ctx context.Context, ends <-chan error) (failure error) {
	if !m.link.NC.IsConnected() {
		return server.NotConnected()
	}
	reconnects, stream := m.link.NC.Stats().Reconnects, wire.BucketStream(m.bucket)
	asked, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	before := time.Now()
	s, err := m.link.JS.Stream(asked, stream)
	if err != nil {
		return fmt.Errorf("look at bucket %s: %w", m.bucket, err)
	}
	ahead := server.Ahead(before, time.Now(), s.CachedInfo().TimeStamp) // the leader's, which dates revisions; a consumer may be anywhere
	var begun time.Time
	var past, round uint64
	consumer := ""
	defer func() {
		if failure != nil { // before anything is asked of NATS
			m.lost(failure)
		}
		m.drop(stream, consumer)
	}()
	same := func() error {
		if m.leader.Told().Past != past {
			return fmt.Errorf("bucket %s is not what it was: it is read again", m.bucket)
		}
		return nil
	}
	h := &Hearing{
		Kind: "mirror", Stream: stream, Filter: m.names, Policy: jetstream.DeliverLastPerSubjectPolicy,
		Heartbeat: mirrorHeartbeat, Silence: mirrorSilence, Pending: mirrorPending, Life: followPoll,
		Began: func(c *jetstream.ConsumerInfo) error {
			consumer, begun, past = c.Name, time.Now(), m.leader.Told().Past
			m.arriving, m.owned = map[string]Item[T]{}, nil
			m.mu.Lock()
			defer m.mu.Unlock()
			round = m.covers.begin(server.TipOf(s.CachedInfo(), before), reconnects, begun)
			return nil
		},
		Idle: func(upTo uint64) error {
			if err := same(); err != nil {
				return err
			}
			return m.sign(round, upTo, true)
		},
		Take: func(msg *nats.Msg, d *nats.MsgMetadata) error {
			if err := same(); err != nil {
				return err
			}
			stored, live := time.Now(), m.whole()
			if !live { // it may be old
				stored = earlier(stored, begun.Add(d.Timestamp.Sub(begun)-ahead))
			}
			m.take(server.Revision(m.bucket, msg, d), round, stored, live)
			return m.sign(round, d.Sequence.Stream, d.NumPending == 0)
		},
	}
	return h.Run(ctx, m.link, ends)
}

// drop deletes a consumer that is no longer needed; if that fails the server does it a little later.
func (m *Mirror[T]) drop(stream, name string) {
	if name == "" || !m.link.NC.IsConnected() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	_ = m.link.JS.DeleteConsumer(ctx, stream, name)
}

// whole tells whether everything was heard in this round that was there when it began.
func (m *Mirror[T]) whole() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.covers.whole
}

// sign takes a sign of life in a round, by which everything up to a revision was heard, and perhaps all there is. What was
// not heard when the round becomes complete is gone. What a bucket that was made anew does not hold goes when that is certain.
func (m *Mirror[T]) sign(round, upTo uint64, all bool) error {
	told := m.leader.Told()
	now := time.Now()
	m.mu.Lock()
	completed := m.covers.hear(upTo, all, told.Tip, now)
	doubtful := m.covers.doubtful(now)
	behind := all && m.covers.behind(now) // else more is on its way
	if behind {
		m.covers.sign = m.covers.caught // the last that was sure
		m.covers.lose(m.errBehind())
	}
	m.mu.Unlock()
	if completed {
		m.arrive()
	}
	switch {
	case behind:
		return m.errBehind()
	case completed && doubtful > 0:
		time.AfterFunc(doubtful, func() { m.sweep(round) })
	case completed:
		m.sweep(round)
	}
	return nil
}

func (m *Mirror[T]) keeps(group string) bool { return m.keep != nil && m.keep(group) }

// sweep removes what was last heard before a round. Only then is the mirror sure of what it holds.
func (m *Mirror[T]) sweep(round uint64) {
	for _, group := range m.Groups() {
		keep := m.keeps(group)
		m.change(group, func(items []Item[T]) []Item[T] {
			if !slices.ContainsFunc(items, func(i Item[T]) bool { return i.round < round && !(keep && i.Gone) }) {
				return nil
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
	m.covers.settle(round, time.Now())
	m.mu.Unlock()
}
