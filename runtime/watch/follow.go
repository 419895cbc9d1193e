package watch

import (
	"context"
	"math"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/internal/reader"
	"muster/runtime/link"
	"muster/runtime/server"
	"muster/wire"
)

// Timing of the KV watches [Follow] and [All]. A consumer can stop delivering without an error, for
// example when its bucket is recreated. It is therefore replaced when its heartbeats stop, after
// every reconnect, and as a precaution after consumerLifetime. The lifetime is long, because every
// hive has watches, and a cluster must agree on each consumer that is created.
const (
	consumerLifetime = 15 * time.Minute
	watchHeartbeat   = 2 * time.Second
	watchIdleTimeout = 3 * watchHeartbeat
	watchRetryDelay  = time.Second

	// restoreDelay is how long Follow keeps ignoring a revision that is older than one it has
	// already seen. Such a revision usually comes from a lagging server. If it persists this long,
	// Follow concludes that the bucket was restored from a backup, and accepts it as current.
	restoreDelay = 40 * time.Second
)

// newReader returns a reader of the subjects of a bucket that match filter. A reader runs one
// consumer after another; the caller sets its callbacks.
func newReader(l *link.Link, bucket, filter string, policy jetstream.DeliverPolicy) reader.Reader {
	return reader.Reader{
		Link: l, Name: "watch", Stream: wire.BucketStream(bucket), Filter: filter, Policy: policy,
		Heartbeat: watchHeartbeat, IdleTimeout: watchIdleTimeout, Lifetime: consumerLifetime, RetryDelay: watchRetryDelay,
	}
}

// All calls notify with every new revision in a bucket until ctx is done. Revisions that are written
// while the connection is down or the consumer is being replaced may be skipped.
func All(ctx context.Context, l *link.Link, bucket string, notify func(wire.Revision)) {
	r := newReader(l, bucket, wire.BucketSubjects(bucket), jetstream.DeliverNewPolicy)
	r.OnMessage = func(msg *nats.Msg, meta *nats.MsgMetadata) error {
		notify(server.Revision(bucket, msg, meta))
		return nil
	}
	r.Loop(ctx)
}

// Observation holds a watched key's current revision, or the reason why the key cannot be read.
type Observation struct {
	Revision wire.Revision // the current revision; Absent if the key has no value
	Stored   time.Time     // when the revision was written, converted to the local clock
	Blind    error         // why the key cannot be read; if set, the other fields are zero
}

// Follow watches one key until ctx is done. It calls notify with the current revision at the start,
// after each change and after each reconnect, and once with [Observation.Blind] set whenever the key
// becomes unreadable. Intermediate revisions may be skipped. The NATS user only needs permission to
// read that key.
func Follow(ctx context.Context, l *link.Link, bucket, key string, notify func(Observation)) {
	var (
		order      revisionOrder
		last       Observation  // the last revision that was passed to notify
		notified   bool         // last is still valid: there was no error or reconnect since
		unreadable bool         // the last call of notify reported an error
		start      reader.Start // describes the current consumer's creation

		// State of the current consumer.
		serverSeq uint64 // the consumer's server is known to have the stream up to this sequence
		caughtUp  bool   // the stored revision was delivered, so further messages are live updates
		recheck   func() // passes the consumer's latest revision to report again
	)
	report := func(rev wire.Revision, stored time.Time, live bool) { // live: rev was written while the consumer ran
		if !order.admit(rev, serverSeq, time.Now()) {
			return
		}
		if !live {
			stored = last.estimateStored(rev, stored)
		}
		// Timestamps are compared too, because a recreated bucket reuses revision numbers.
		if !notified || rev.Revision != last.Revision.Revision || !rev.Time.Equal(last.Revision.Time) {
			last, notified, unreadable = Observation{Revision: rev, Stored: stored}, true, false
			notify(last)
		}
	}
	r := newReader(l, bucket, wire.KeySubject(bucket, key), jetstream.DeliverLastPerSubjectPolicy)
	r.OnStart = func(s reader.Start) error {
		// After a reconnect, call notify even if the key is unchanged, so that a caller that
		// noticed the disconnect learns that its value is still current.
		notified = notified && s.Reconnects == start.Reconnects
		start, serverSeq, caughtUp = s, 0, false
		if c := s.Consumer.Cluster; c == nil || c.Name == "" { // a standalone server cannot lag
			serverSeq = math.MaxUint64
		}
		recheck = func() { report(wire.Revision{Key: key}, time.Now(), true) } // absent until a message arrives
		return nil
	}
	r.OnMessage = func(msg *nats.Msg, meta *nats.MsgMetadata) error {
		rev, stored, live := server.Revision(bucket, msg, meta), time.Now(), caughtUp
		if age := start.Consumer.TimeStamp.Sub(rev.Time); !live && age > 0 { // written before the consumer was created
			stored = earlier(stored, start.Time.Add(-age))
		}
		recheck = func() { report(rev, stored, live) }
		recheck()
		caughtUp = caughtUp || meta.NumPending == 0
		return nil
	}
	// A heartbeat with no message before it is the only evidence that the key is absent. A pending
	// count of 0 on a new consumer is not, because in a cluster the consumer may start on a server
	// that lags behind the leader.
	r.OnHeartbeat = func(seq uint64) error {
		serverSeq, caughtUp = max(serverSeq, seq), true
		recheck()
		return nil
	}
	r.OnError = func(err error) {
		if !unreadable {
			notified, unreadable = false, true
			notify(Observation{Blind: err})
		}
	}
	r.Loop(ctx)
}

// estimateStored returns the local time at which rev was written. If s has a revision and rev is
// not older, the result is derived from s.Stored and the difference between their timestamps, which
// both come from the stream leader. Otherwise the result is fallback, which is less reliable
// because it also depends on the clock of the consumer's server.
func (s Observation) estimateStored(rev wire.Revision, fallback time.Time) time.Time {
	if s.Revision.Revision == 0 || rev.Time.Before(s.Revision.Time) {
		return fallback
	}
	return earlier(time.Now(), s.Stored.Add(rev.Time.Sub(s.Revision.Time)))
}

// revisionOrder filters out the outdated revisions of a key that a lagging server delivers.
type revisionOrder struct {
	newest     wire.Revision // the last admitted revision
	olderSince time.Time     // when an older revision was first seen instead of newest; zero if none was
}

// admit reports whether rev should be treated as the key's current revision. Revision 0 means that
// the key is absent. The delivering server has the stream at least up to serverSeq.
//
// A revision is older than o.newest if its number is lower and its timestamp is not later; a lower
// number with a later timestamp comes from a recreated bucket. An older revision is admitted only
// if the server has reached the sequence of o.newest, which proves that o.newest is no longer
// stored, or if older revisions persist for restoreDelay.
func (o *revisionOrder) admit(rev wire.Revision, serverSeq uint64, now time.Time) bool {
	older := rev.Revision < o.newest.Revision && !rev.Time.After(o.newest.Time)
	switch {
	case older && rev.Revision == 0 && serverSeq >= o.newest.Revision:
		// The key was removed. Keep o.newest, in order to reject the older revisions that a lagging
		// server may still deliver.
		o.olderSince = time.Time{}
		return true
	case !older, serverSeq >= o.newest.Revision:
	case o.olderSince.IsZero():
		o.olderSince = now
		return false
	case now.Sub(o.olderSince) < restoreDelay:
		return false
	}
	o.newest, o.olderSince = rev, time.Time{}
	return true
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
