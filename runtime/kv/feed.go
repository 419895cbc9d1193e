package kv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/runtime/internal/reader"
	"muster/runtime/server"
	"muster/wire"
)

// feed is a change feed of a KV bucket, which validates cached reads in bulk. A headers-only
// consumer delivers every new revision, and the feed remembers the latest revision of each key that
// changed. To validate, [Bucket.Confirm] requests the last sequence from the leader of the bucket's
// stream, and waits for the feed to reach it. A cached revision of a key is then still current
// unless the feed has recorded a newer one.
//
// A stream purge or an expiry removes a key without a message. The feed detects that from the
// leader's message count and invalidates all cached reads, by incrementing Bucket.invalidations.
//
// A feed is started on demand. It ends when it exceeds one of the limits below, misses a message or
// a heartbeat, or when the connection changes or the bucket is recreated or loses its newest
// revisions. A feed that has ended validates nothing.
type feed struct {
	bucket *Bucket

	mu       sync.Mutex
	removals *removals         // accounts for the messages that the stream has removed
	position server.Tip        // every revision up to position.Last was received
	changed  map[string]uint64 // the latest revision of each key written since the feed started
	waiters  []feedWaiter
	lastUsed time.Time
	ended    bool
	cost     int // revisions received, minus feedCreditPerRead for each key validated; never negative
}

// feedWaiter is a call of Confirm that waits for the feed to reach a sequence.
type feedWaiter struct {
	seq   uint64
	since time.Time // when the wait began
	done  func(reached bool)
}

const (
	feedHeartbeat   = time.Second
	feedIdleTimeout = 2500 * time.Millisecond // the feed fails after this long without a message or heartbeat
	feedMaxUnused   = 2 * time.Second         // it ends after this long without a call of Confirm
	feedMaxWait     = 50 * time.Millisecond   // how long Confirm waits for the feed to reach the leader's sequence
	feedMaxKeys     = 100_000                 // it ends when it has recorded more changed keys than this
)

// A feed costs the server one delivery per write, and saves one read per validation. It is stopped
// when writes far outnumber validations.
const (
	feedMaxCost       = 256 // the feed ends when its cost exceeds this
	feedCreditPerRead = 4   // one read costs as much as this many deliveries
	feedRestartAfter  = 8   // after a feed that was too costly, the next one starts only after this many calls of Confirm
)

var errFeedTooCostly = errors.New("too many writes for too few reads")

// Confirm validates cached reads. It calls done once, with a function that reports whether rev is
// still the last revision of key, or with nil if the caller must read from the leader instead.
// It implements [store.Log].
func (k *Bucket) Confirm(done func(unchanged func(key string, rev uint64) bool)) {
	f := k.feed.Load()
	if f == nil || k.Usable() != nil { // no feed is running, or the bucket is unavailable
		k.startFeed()
		done(nil)
		return
	}
	f.mu.Lock()
	position := f.position
	f.mu.Unlock()
	k.requestPosition(nil, func(leader server.Position, ok bool) {
		switch {
		case !ok || k.checkLeader() != nil: // a leader that has lost its majority may be outdated
			done(nil)
		case !leader.Tip().Continues(position):
			// The leader is behind the feed. Either it briefly trails the follower that serves the
			// feed, or the bucket has lost revisions. A poll of the bucket's state ends the feed in
			// the second case.
			k.Poll()
			done(nil)
		default:
			f.wait(leader.State.LastSeq, func(reached bool) {
				if reached && f.checkRemovals(leader) {
					done(f.unchanged)
				} else {
					done(nil)
				}
			})
		}
	})
}

// requestPosition sends a stream info request with an optional body. It calls done with the reply,
// or with ok set to false if the request failed.
func (k *Bucket) requestPosition(body []byte, done func(p server.Position, ok bool)) {
	k.account.link.Requests.Send(&nats.Msg{Subject: wire.APIStreamInfo(k.stream), Data: body}, func(reply *nats.Msg, err error) {
		var p server.Position
		ok := err == nil && json.Unmarshal(reply.Data, &p) == nil && p.Error == nil
		done(p, ok)
	})
}

// checkRemovals reports whether every message that the stream has removed is explained by a write
// to a key whose history was full (recordHistory revisions). Such a write evicts only the key's
// oldest revision, which no cached read depends on. Otherwise checkRemovals invalidates all cached
// reads and queries which keys have a full history, for the next check.
func (f *feed) checkRemovals(leader server.Position) bool {
	f.mu.Lock()
	ok, candidates := f.removals.explain(leader.State.Messages, leader.State.LastSeq)
	f.mu.Unlock()
	k := f.bucket
	if !ok {
		k.invalidations.Add(1)
	}
	for _, key := range candidates {
		subject := wire.KeySubject(k.spec.Name, key)
		body, err := json.Marshal(map[string]string{"subjects_filter": subject})
		if err != nil {
			continue
		}
		k.requestPosition(body, func(p server.Position, ok bool) {
			f.mu.Lock()
			defer f.mu.Unlock()
			if ok && p.State.Subjects[subject] >= recordHistory && f.removals.markFull(key, p.State.Messages, p.State.LastSeq) {
				k.invalidations.Add(1)
			}
		})
	}
	return ok
}

// unchanged reports whether the feed is still running and has no revision of key newer than rev.
func (f *feed) unchanged(key string, rev uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cost = max(f.cost-feedCreditPerRead, 0)
	return !f.ended && f.changed[key] <= rev
}

// wait calls done(true) once the feed has reached seq, or done(false) if the feed ends or feedMaxWait
// passes first.
func (f *feed) wait(seq uint64, done func(reached bool)) {
	f.mu.Lock()
	f.lastUsed = time.Now()
	if ended := f.ended; ended || f.position.Last >= seq {
		f.mu.Unlock()
		done(!ended)
		return
	}
	f.waiters = append(f.waiters, feedWaiter{seq, f.lastUsed, done})
	f.mu.Unlock()
}

// unlockAndRelease removes the waiters that match, unlocks f.mu, and then calls their done functions
// with reached.
func (f *feed) unlockAndRelease(reached bool, match func(feedWaiter) bool) {
	var released []feedWaiter
	f.waiters = slices.DeleteFunc(f.waiters, func(w feedWaiter) bool {
		matches := match(w)
		if matches {
			released = append(released, w)
		}
		return matches
	})
	f.mu.Unlock()
	for _, w := range released {
		w.done(reached)
	}
}

// startFeed starts a feed in the background unless one is running, or feedSkips is still counting
// down after a feed that was too costly. Only buckets of authoritative state (spec.Record) get a
// feed. startFeed also does nothing if the bucket's users have declared how they use it
// (k.declared) and none needs cached reads, because the NATS user then lacks permission to create
// the consumer.
func (k *Bucket) startFeed() {
	if !k.spec.Record || k.declared.Load() && !k.usesCachedReads.Load() || k.feedSkips.Add(-1) > 0 || !k.feedRunning.CompareAndSwap(false, true) {
		return
	}
	started := k.account.link.StartFeed(func(ctx context.Context) { // a goroutine that is stopped at shutdown
		defer k.feedRunning.Store(false)
		if err := k.runFeed(ctx); errors.Is(err, errFeedTooCostly) {
			k.feedSkips.Store(feedRestartAfter)
		} else if err != nil && ctx.Err() == nil {
			k.account.link.Log.Debug("feed ended", "bucket", k.spec.Name, "cause", err)
			ctxtime.Sleep(ctx, time.Second) // delay the next feed; until then, callers read from the leader
		}
	})
	if !started {
		k.feedRunning.Store(false)
	}
}

// runFeed runs one feed and returns why it ended.
func (k *Bucket) runFeed(ctx context.Context) error {
	l, f := k.account.link, &feed{bucket: k, changed: map[string]uint64{}}
	defer func() {
		k.feed.Store(nil)
		f.mu.Lock()
		f.ended = true
		f.unlockAndRelease(false, func(feedWaiter) bool { return true })
	}()
	return reader.Reader{
		Link: l, Name: "feed", Stream: k.stream, Policy: jetstream.DeliverNewPolicy, HeadersOnly: true,
		Heartbeat: feedHeartbeat, IdleTimeout: feedIdleTimeout, OnMessage: f.record, OnTick: f.tick, TickInterval: feedMaxWait / 2,
		// The feed ends when the connection changes, or the bucket is recreated or loses revisions.
		Epoch: func() uint64 { return l.Changes.Load()<<32 + k.state.Load().resets },
		OnStart: func(s reader.Start) error {
			f.removals, f.position, f.lastUsed = newRemovals(s.Messages, s.Leader.Last), s.Leader, s.Time
			k.invalidations.Add(1) // the feed cannot validate reads from before its start
			k.feed.Store(f)
			return nil
		},
	}.Run(ctx, nil)
}

// tick fails the waiters that have exceeded feedMaxWait, and returns an error if the feed should end.
func (f *feed) tick(now time.Time) error {
	f.mu.Lock()
	unused, full, tooCostly := now.Sub(f.lastUsed) > feedMaxUnused, len(f.changed) > feedMaxKeys, f.cost > feedMaxCost
	f.unlockAndRelease(false, func(w feedWaiter) bool { return now.Sub(w.since) > feedMaxWait })
	if tooCostly {
		return errFeedTooCostly
	}
	if unused || full {
		return fmt.Errorf("no longer needed (idle %t, full %t)", unused, full)
	}
	return nil
}

// record notes a new revision and releases the waiters whose sequence has been reached.
func (f *feed) record(msg *nats.Msg, meta *nats.MsgMetadata) error {
	key, seq := wire.SubjectKey(f.bucket.spec.Name, msg.Subject), meta.Sequence.Stream
	f.mu.Lock()
	f.position.Last, f.position.Stored, f.changed[key] = seq, meta.Timestamp, seq
	f.cost++
	f.removals.record(key, seq, msg.Header.Get(jetstream.MsgRollup) != "")
	f.unlockAndRelease(true, func(w feedWaiter) bool { return w.seq <= seq })
	return nil
}
