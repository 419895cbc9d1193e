package kv

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/server"
	"muster/runtime/store"
	"muster/runtime/watch"
	"muster/wire"
)

// How a feed lives. It is started by the first who asks and ends when nobody has for a while.
const (
	feedHeartbeat = time.Second
	feedSilence   = 2500 * time.Millisecond
	feedIdle      = 2 * time.Second
	feedWait      = 50 * time.Millisecond // how long an asker waits for what the leader has and the feed has not yet
	feedKeys      = 100_000               // changed keys a feed remembers before it begins anew
)

// A feed costs the server a delivery for each write and each replica, and saves it a read for each view. Where views are few beside writes it
// ends, until it is missed.
const (
	feedCredit  = 256 // revisions that it hears for nobody
	feedPerView = 4   // and so many more for each view, which is what a read costs
	feedAgain   = 8   // times that it is missed before it begins again; all who wait together count once
)

var errFeedUnearned = errors.New("it hears much, and few ask")

// feed hears which keys of a bucket change: a consumer delivers the headers of every revision behind where it began.
// With it a document that was read once is confirmed for all readers at once: the leader tells its last sequence, and
// when the feed has heard everything up to there, what it has not heard of has not changed. It keeps no values.
//
// What is removed without a message, by a purge of the stream or an expiry, is not heard. The leader tells how many messages
// it holds; when it has lost others than those that full histories push out, everything known is read again.
//
// A feed that misses a message, falls silent, or has heard of revisions that the stream no longer has, ends; nobody is answered
// from it any more.
type feed struct {
	bucket *Bucket

	mu      sync.Mutex
	removed *removals
	heard   server.Tip        // every revision up to here was heard
	changed map[string]uint64 // last revision heard of each key
	waiting []feedWaiter
	asked   time.Time
	dead    bool
	spent   int // of its credit
}

type feedWaiter struct {
	until uint64
	since time.Time
	then  func(ok bool)
}

// Confirm implements [store.Log].
func (k *Bucket) Confirm(then func(unchanged func(key string, rev uint64) bool)) {
	f := k.feed.Load()
	if f == nil || k.Usable() != nil {
		k.wantFeed()
		then(nil)
		return
	}
	answer := func(ok bool) {
		if !ok {
			then(nil)
			return
		}
		then(f.unchanged)
	}
	msg, heard := &nats.Msg{Subject: wire.APIStreamInfo(k.stream)}, f.tip()
	k.account.link.Requests.Send(msg, func(reply *nats.Msg, err error) {
		var now server.Position
		switch {
		case err != nil || k.led() != nil || json.Unmarshal(reply.Data, &now) != nil || now.Error != nil:
			answer(false)
		case !now.Tip().Continues(heard):
			k.Look() // it may be a leader that is a moment behind a follower; else this ends the feed
			answer(false)
		default:
			f.wait(now.State.LastSeq, func(heard bool) { answer(heard && f.explains(now)) })
		}
	})
}

// tip is up to where the feed has heard.
func (f *feed) tip() server.Tip {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.heard
}

// explains tells whether nothing was lost that was not heard of. If something was, everything known is read again.
func (f *feed) explains(now server.Position) bool {
	f.mu.Lock()
	ok, unsure := f.removed.explain(now.State.Messages, now.State.LastSeq)
	f.mu.Unlock()
	if !ok {
		f.bucket.epochs.Add(1)
	}
	for _, key := range unsure {
		f.askFull(key)
	}
	return ok
}

// askFull asks the leader whether a key has as many revisions as the bucket keeps.
func (f *feed) askFull(key string) {
	k := f.bucket
	subject := wire.KeySubject(k.spec.Name, key)
	body, err := json.Marshal(map[string]string{"subjects_filter": subject})
	if err != nil {
		return
	}
	k.account.link.Requests.Send(&nats.Msg{Subject: wire.APIStreamInfo(k.stream), Data: body}, func(reply *nats.Msg, err error) {
		var now server.Position
		if err != nil || json.Unmarshal(reply.Data, &now) != nil || now.Error != nil || now.State.Subjects[subject] < history {
			return
		}
		f.mu.Lock()
		again := f.removed.isFull(key, now.State.Messages, now.State.LastSeq)
		f.mu.Unlock()
		if again {
			k.epochs.Add(1)
		}
	})
}

func (f *feed) unchanged(key string, rev uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.spent = max(f.spent-feedPerView, 0)
	return !f.dead && f.changed[key] <= rev
}

// wait calls then once everything up to a sequence was heard, or with false when that takes too long.
func (f *feed) wait(until uint64, then func(bool)) {
	f.mu.Lock()
	now := time.Now()
	f.asked = now
	if f.dead || f.heard.Last >= until {
		ok := !f.dead
		f.mu.Unlock()
		then(ok)
		return
	}
	f.waiting = append(f.waiting, feedWaiter{until, now, then})
	f.mu.Unlock()
}

// wantFeed starts a feed unless one is there or being started, or the functions that use the bucket declare no views of it: they
// may not make one. Then every reader asks the leader for himself.
func (k *Bucket) wantFeed() {
	if !k.spec.Record || k.used.Load() && !k.viewed.Load() || k.feedOwed.Add(-1) > 0 || !k.feeding.CompareAndSwap(false, true) {
		return
	}
	begun := k.account.link.Hear(func(ctx context.Context) {
		defer k.feeding.Store(false)
		if err := k.runFeed(ctx); errors.Is(err, errFeedUnearned) {
			k.feedOwed.Store(feedAgain)
		} else if err != nil && ctx.Err() == nil {
			k.account.link.Log.Debug("feed ended", "bucket", k.spec.Name, "cause", err)
			select { // not at once again: until then every reader asks the leader for itself
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
	})
	if !begun {
		k.feeding.Store(false)
	}
}

// runFeed runs a feed until it ends.
func (k *Bucket) runFeed(ctx context.Context) error {
	asked, done := context.WithTimeout(ctx, 2*time.Second)
	defer done()
	s, err := k.account.link.JS.Stream(asked, k.stream)
	if err != nil {
		return fmt.Errorf("look at stream: %w", err)
	}
	info, past, links := s.CachedInfo(), k.state.Load().past, k.account.link.Changes.Load()
	f := &feed{
		bucket: k, removed: newRemovals(info.State.Msgs, info.State.LastSeq),
		heard: server.TipOf(info, time.Now()), changed: map[string]uint64{}, asked: time.Now(),
	}
	defer f.end()
	h := watch.Hearing{
		Kind: "feed", Stream: k.stream, Policy: jetstream.DeliverByStartSequencePolicy, From: info.State.LastSeq + 1, Headers: true,
		Heartbeat: feedHeartbeat, Silence: feedSilence, Every: feedWait / 2,
		Began: func(*jetstream.ConsumerInfo) error {
			k.epochs.Add(1) // what is known from before the feed began is not confirmed by it
			k.feed.Store(f)
			return nil
		},
		Take: f.take,
		Look: func(now time.Time) error {
			if k.account.link.Changes.Load() != links {
				return server.NotConnected()
			}
			if k.state.Load().past != past {
				return errors.New("the bucket is not what it was")
			}
			return f.look(now)
		},
	}
	defer k.feed.Store(nil)
	return h.Run(ctx, k.account.link, nil)
}

// look fails those who waited too long, and the feed when nobody needs it.
func (f *feed) look(now time.Time) error {
	f.mu.Lock()
	var late []feedWaiter
	keep := f.waiting[:0]
	for _, w := range f.waiting {
		if now.Sub(w.since) > feedWait {
			late = append(late, w)
		} else {
			keep = append(keep, w)
		}
	}
	f.waiting = keep
	idle, full, unearned := now.Sub(f.asked) > feedIdle, len(f.changed) > feedKeys, f.spent > feedCredit
	f.mu.Unlock()
	for _, w := range late {
		w.then(false)
	}
	if unearned {
		return errFeedUnearned
	}
	if idle || full {
		return fmt.Errorf("no longer needed (idle %t, full %t)", idle, full)
	}
	return nil
}

// take hears of a revision.
func (f *feed) take(m *nats.Msg, d *nats.MsgMetadata) error {
	f.mu.Lock()
	f.heard.Last, f.heard.Stored = d.Sequence.Stream, d.Timestamp
	key := wire.SubjectKey(f.bucket.spec.Name, m.Subject)
	f.changed[key] = d.Sequence.Stream
	f.spent++
	f.removed.hear(key, d.Sequence.Stream, m.Header.Get(jetstream.MsgRollup) != "")
	var ready []feedWaiter
	keep := f.waiting[:0]
	for _, w := range f.waiting {
		if w.until <= f.heard.Last {
			ready = append(ready, w)
		} else {
			keep = append(keep, w)
		}
	}
	f.waiting = keep
	f.mu.Unlock()
	for _, w := range ready {
		w.then(true)
	}
	return nil
}

// end makes sure that nobody is answered from this feed any more.
func (f *feed) end() {
	f.mu.Lock()
	f.dead = true
	waiting := f.waiting
	f.waiting = nil
	f.mu.Unlock()
	for _, w := range waiting {
		w.then(false)
	}
}

var _ store.Log = (*Bucket)(nil)
