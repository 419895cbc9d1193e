package kv

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/reserve"
	"muster/runtime/internal/events"
	"muster/runtime/link"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/runtime/watch"
	"muster/wire"
)

// Intervals between polls of a bucket's stream info. They are short because Muster's API promises
// that requests fail with Unavailable within 2 s of an outage, and succeed within 2 s of its end.
const (
	pollInterval        = 500 * time.Millisecond
	pollIntervalFailing = 250 * time.Millisecond
	pollIntervalQuiet   = time.Second     // for a hosted function with little work; a poll renews leaderUntil by 2 to 3 s
	pollIntervalDenied  = 2 * time.Second // while permission is denied; the server logs every violation
)

// Bucket is this process's handle on a JetStream KV bucket. It periodically requests the info of
// the bucket's stream (a poll) to find out whether the bucket is usable. It can create a missing
// stream (see poll), but never changes the settings of an existing one. It implements [store.Log].
type Bucket struct {
	account *Account // owns all buckets of this process and the NATS connection (link)
	spec    spec.BucketSpec
	stream  string                    // name of the bucket's stream
	state   *link.Poller[bucketState] // background poller; holds the result of the latest poll
	polled  chan struct{}             // closed after the first poll
	events  *events.Source            // ensures that each revision is copied to the events stream

	invalidations atomic.Uint64 // incremented to invalidate all cached reads; part of Epoch
	fullLoggedAt  atomic.Int64  // when exhausted JetStream storage was last logged, in Unix nanoseconds
	scanDeniedAt  atomic.Int64  // when Scan was last denied permission, in Unix nanoseconds

	// State of the change feed, an on-demand consumer of new revisions that validates cached reads
	// (see Confirm).
	feed        atomic.Pointer[feed] // nil while no feed is running
	feedRunning atomic.Bool          // a feed is running or starting
	// after a feed that was too costly, counts down the calls of startFeed until the next one
	// starts
	feedSkips       atomic.Int64
	declared        atomic.Bool // a function has declared its use of this bucket with Account.Use
	owned           atomic.Bool // a function of this process writes to the bucket
	usesCachedReads atomic.Bool // at least one such function caches reads (spec.Use.Views), and so needs a feed
}

// bucketState is the result of one poll. It is immutable once published.
type bucketState struct {
	condition                       // err, which is nil if the bucket is usable, and any unexpected settings
	denied        bool              // err is a lack of permission to use or create the bucket
	server.Tip                      // the stream's creation time (Created) and last sequence at the last successful poll; zero before that
	resets        uint64            // how often the bucket was recreated or lost its newest revisions
	maxMsgSize    int32             // in bytes; -1 for the server's limit
	replicas      int               // JetStream replicas of the stream
	atomicPublish bool              // the stream accepts atomic batches
	metadata      map[string]string // of the stream
	clockOffset   time.Duration     // the server's clock minus the local clock
	inconclusive  bool              // the poll timed out or could not confirm the leader, but the bucket still counts as usable
	leaderUntil   time.Time         // no other leader can be elected before this time; zero if the stream has one replica
}

func newBucket(a *Account, spec spec.BucketSpec) *Bucket {
	k := &Bucket{
		account: a, spec: spec, stream: wire.BucketStream(spec.Name),
		state: link.NewPoller(&bucketState{condition: condition{err: server.NotConnected()}}), polled: make(chan struct{}),
	}
	ops := events.Bucket{Get: k.get, Last: k.Last, After: k.After, Write: k.write, Publish: k.publish, CheckLeader: k.checkLeader}
	k.events = events.NewSource(a.link, spec, ops, func() *events.Tracker { return a.Stream(spec.EventStream()).tracker })
	return k
}

// Poll triggers an immediate poll of the bucket. It does not wait for the result.
func (k *Bucket) Poll() { k.state.Poll() }

// monitor polls the bucket until the connection closes.
func (k *Bucket) monitor() {
	markPolled := sync.OnceFunc(func() { close(k.polled) })
	k.state.Run(k.account.link.Closing, k.poll, func(old, current *bucketState) time.Duration {
		markPolled()
		k.account.logChange("bucket", k.spec.Name, old.condition, current.condition)
		if current.err == nil && !current.inconclusive {
			k.events.AfterPoll(old.Tip, current.Tip)
		}
		if current.denied && current.Created.IsZero() { // never polled successfully
			return pollIntervalDenied
		}
		if current.err != nil || current.inconclusive {
			return pollIntervalFailing
		}
		if k.account.link.Placement().Quiet {
			return pollIntervalQuiet
		}
		return pollInterval
	})
}

// poll requests the stream's info and returns the bucket's new state. It creates a missing stream,
// unless this process has seen the bucket before. Buckets of leases are recreated even then,
// because the keys' owners soon write them again.
func (k *Bucket) poll(parent context.Context, old *bucketState) *bucketState {
	ctx, cancel := context.WithTimeout(parent, k.account.link.Timeout())
	defer cancel()
	state := new(*old)
	state.err, state.denied, state.inconclusive = nil, false, false
	if !k.account.link.NC.IsConnected() {
		state.err = server.NotConnected()
		return state
	}
	start := time.Now()
	want := bucketConfig(k.spec, k.account.replicas)
	info, err := k.info(ctx)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		// Invalidate cached reads, so that a write that was computed from the old bucket's contents
		// cannot go to a recreated bucket.
		k.invalidations.Add(1)
		if !old.Created.IsZero() && !k.spec.Leases { // an empty replacement would wrongly report every record as absent
			state.err = k.errMissing("it existed before; restore it with its contents, since restarting this process would create an empty one")
			return state
		}
		if k.account.link.Custom {
			state.err = k.errMissing(link.AwaitsRegistry)
			return state
		}
		if !old.Created.IsZero() {
			k.account.link.AwaitRemoval() // the server may still be deleting the old stream's files
		}
		timeout := k.account.link.Timeout()
		if reserve.IsCapped(k.stream) {
			timeout *= 4 // measuring the storage takes about twenty requests
		}
		ctx, cancel = context.WithTimeout(parent, timeout)
		defer cancel()
		start = time.Now()
		var created jetstream.Stream
		if created, err = k.account.createStream(ctx, want); err == nil {
			info = created.CachedInfo()
		} else if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) { // another process created it concurrently
			info, err = k.info(ctx)
		}
		if err != nil && k.account.link.DeniedPublish(wire.APIStreamCreate(k.stream), start) {
			state.err = k.errMissing("this process cannot create it: no permission to publish to " + wire.APIStreamCreate(k.stream))
			state.denied = true
			return state
		}
	}
	// One timeout does not prove an outage, and under overload neither do several. So tolerate the
	// first inconclusive poll of a usable bucket, and further ones while replies are delayed. The
	// bucket then stays usable, and reads and writes detect an outage themselves.
	tolerated := old.err == nil && (!old.inconclusive || k.Delay() > 0)
	if errors.Is(err, context.DeadlineExceeded) && tolerated {
		state.inconclusive = true
		return state
	}
	if err != nil {
		state.err = k.errUnavailable(err, wire.APIStreamInfo(k.stream), start)
		state.denied = state.err.Details["reason"] == wire.PermissionDenied
		return state
	}
	if state.leaderUntil = server.SoleUntil(info.Cluster, start); !state.leaderUntil.IsZero() && time.Now().After(state.leaderUntil) {
		if tolerated { // a newly elected leader may not have contacted its followers yet
			state.inconclusive = true
			return state
		}
		state.err = wire.Errorf(wire.Unavailable, "the leader of bucket %s has lost contact with a majority of its replicas", k.spec.Name).With("reason", wire.JetStreamUnavailable)
		return state
	}
	// Continues is false if the stream was recreated or has lost its newest revisions.
	if state.Tip = server.TipOf(info, start); !state.Continues(old.Tip) {
		state.resets++
	}
	state.clockOffset = server.Ahead(start, time.Now(), info.TimeStamp)
	state.maxMsgSize, state.replicas = info.Config.MaxMsgSize, info.Config.Replicas
	state.metadata = info.Config.Metadata
	state.atomicPublish = info.Config.AllowAtomicPublish
	if state.err = server.CheckLeaderVersion(info.Config); state.err == nil { // an error if the server is too old
		state.mismatches = describeDifferences(k.stream, differences(want, info.Config))
	}
	return state
}

// info requests the stream's info. It sends through link.Requests, which measures the round trips
// for [Bucket.Delay].
func (k *Bucket) info(ctx context.Context) (*jetstream.StreamInfo, error) {
	msg, err := k.account.link.Requests.Request(ctx, &nats.Msg{Subject: wire.APIStreamInfo(k.stream)})
	if err != nil {
		return nil, err
	}
	var reply struct {
		jetstream.StreamInfo
		Error *jetstream.APIError `json:"error"`
	}
	switch err := json.Unmarshal(msg.Data, &reply); { // nats.go's types are written for encoding/json
	case err != nil:
		return nil, fmt.Errorf("decode stream info: %w", err)
	case reply.Error == nil:
		return &reply.StreamInfo, nil
	case reply.Error.ErrorCode == server.CodeStreamNotFound:
		return nil, jetstream.ErrStreamNotFound
	}
	return nil, reply.Error
}

// Delay returns how much the server's replies are currently delayed by overload; see
// [link.Link.Delay].
func (k *Bucket) Delay() time.Duration { return k.account.link.Delay() }

// Now returns the current time on the clock of the bucket's stream leader, using the offset from
// the last poll. Compare revision timestamps with it rather than with the local clock, which may be
// wrong.
func (k *Bucket) Now() time.Time { return time.Now().Add(k.state.Load().clockOffset) }

func (k *Bucket) errMissing(detail string) *wire.Error {
	return wire.Errorf(wire.Unavailable, "bucket %s is missing: %s", k.spec.Name, detail).With("reason", wire.BucketMissing)
}

// errUnavailable converts the failure of a request on subject, sent at start, into an API error
// that names the cause.
func (k *Bucket) errUnavailable(err error, subject string, start time.Time) *wire.Error {
	wireErr, isWireErr := errors.AsType[*wire.Error](err)
	switch {
	case !k.account.link.NC.IsConnected():
		return server.NotConnected().Because(err)
	case isWireErr:
		return wireErr
	case k.account.link.DeniedPublish(subject, start):
		return wire.Errorf(wire.Unavailable, "this process is not permitted to use bucket %s", k.spec.Name).
			With("reason", wire.PermissionDenied).Because(fmt.Errorf("publish to %s denied: %w", subject, err))
	}
	return server.AsUnavailable("bucket "+k.spec.Name, err) // Unavailable, with JetStream's error description if there is one
}

// errExhausted returns the error for a request that has stopped retrying: Busy if it timed out
// under overload, and otherwise the result of errUnavailable.
func (k *Bucket) errExhausted(err error, subject string, start time.Time) *wire.Error {
	if delay := k.Delay(); delay > 0 && errors.Is(err, context.DeadlineExceeded) && k.account.link.NC.IsConnected() {
		return store.SlowReplies(delay, err)
	}
	return k.errUnavailable(err, subject, start)
}

// Bucket returns the bucket's name. It implements [store.Log].
func (k *Bucket) Bucket() string { return k.spec.Name }

// Epoch returns a number that changes whenever cached reads may have become invalid, which includes
// every connect and disconnect (link.Changes). It implements [store.Log]. A poll publishes resets
// and err in one bucketState, so the epoch has already changed when a recreated bucket becomes
// usable.
func (k *Bucket) Epoch() uint64 {
	return k.account.link.Changes.Load()<<32 + k.invalidations.Load() + k.state.Load().resets
}

// MaxValue returns the largest value that can be stored, in bytes. It implements [store.Log].
func (k *Bucket) MaxValue() int { return k.account.link.MaxValue() }

// LastPoll returns the result of the latest poll.
func (k *Bucket) LastPoll() watch.StreamState {
	state := k.state.Load()
	t := watch.StreamState{Tip: state.Tip, Past: state.resets}
	if state.err != nil {
		t.Err = state.err
	}
	return t
}

// Made returns the creation time of the bucket, or zero if it has not been polled successfully.
func (k *Bucket) Made() time.Time { return k.state.Load().Created }

// Usable returns nil if the bucket can be used, and otherwise the reason why it cannot.
func (k *Bucket) Usable() error {
	if !k.account.link.NC.IsConnected() {
		return server.NotConnected()
	}
	if err := k.state.Load().err; err != nil {
		return err
	}
	return nil
}

// awaitUsable is like Usable, but after a reconnect it first waits for a new poll. The server delivers
// requests as soon as the connection is back, and the last poll says nothing about the bucket.
// It is for reads only: the poll may find a new bucket, for which a waiting write was not computed.
func (k *Bucket) awaitUsable(ctx context.Context) error {
	for l := k.account.link; ; k.Poll() {
		err := k.state.Load().err
		isOutdated := err != nil && err.Details["reason"] == wire.NotConnected && l.NC.IsConnected() && l.Closing.Err() == nil
		if !isOutdated || !ctxtime.Sleep(ctx, 5*time.Millisecond) {
			return k.Usable()
		}
	}
}

// requestError triggers a poll and returns the error for a failed request on subject, sent at
// start. The result is a [*wire.Error], which must not be retried, if the message was too large,
// the connection is down or permission was denied. Otherwise it wraps err.
func (k *Bucket) requestError(err error, subject string, start time.Time) error {
	k.Poll()
	switch {
	case errors.Is(err, nats.ErrMaxPayload):
		return store.TooLarge("the message", 0, k.MaxValue()).Because(err)
	case !k.account.link.NC.IsConnected(), k.account.link.DeniedPublish(subject, start):
		return k.errUnavailable(err, subject, start)
	}
	return fmt.Errorf("request %s: %w", subject, err)
}

// Store returns a compare-and-set store for the records of type D in a bucket. The bucket's spec
// should have Record set, which makes the bucket retain each key's earlier values.
func Store[D any](k *Bucket, codec store.Codec[D]) *store.Store[D] {
	return store.New(store.Log(k), codec, store.Config{EventType: k.spec.EventType})
}

// checkLeader returns an error if the stream leader's last known contact with a majority is so old
// that another leader may have been elected. Call it after receiving a reply: a partitioned leader
// keeps replying with outdated data.
func (k *Bucket) checkLeader() error {
	until := k.state.Load().leaderUntil
	if until.IsZero() || time.Now().Before(until) {
		return nil
	}
	k.Poll()
	return fmt.Errorf("the leader of bucket %s may be partitioned from its cluster", k.spec.Name)
}

// Forbidden reports whether the NATS user lacks permission to use or create the bucket.
func (k *Bucket) Forbidden() bool { return k.state.Load().denied }

// Check returns the bucket's entry for the /readyz endpoint.
func (k *Bucket) Check() spec.Check { return k.state.Load().check("bucket " + k.spec.Name) }
