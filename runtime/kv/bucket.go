package kv

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/link"
	"muster/runtime/server"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/runtime/watch"
	"muster/wire"
)

// How often a bucket is looked at: quickly while something is wrong, since the contract wants Unavailable, and its end,
// within 2 s.
const (
	lookEvery   = 500 * time.Millisecond
	lookTrouble = 250 * time.Millisecond
	lookBarred  = 2 * time.Second // the server logs each refusal
)

// Bucket is a JetStream KV bucket as this process sees it, and the [store.Log] of its records.
type Bucket struct {
	account  *Account
	spec     spec.BucketSpec
	stream   string
	state    *link.Tended[bucketState]
	epochs   atomic.Uint64        // counts how often what was read before counts no more
	feed     atomic.Pointer[feed] // nil while there is none
	feeding  atomic.Bool          // one is there, or being started
	feedOwed atomic.Int64         // how often one must be wanted before it is started
	used     atomic.Bool          // by a function
	viewed   atomic.Bool          // by one that declares that it does
	taken    taken                // by the events stream
	lineup   lineup               // with what was taken
	fullTold atomic.Int64         // when it was last said that there is no room, in Unix time, ns
	first    chan struct{}        // closed after the first look

	scanRefused atomic.Int64 // when the server last refused this user a scan, in Unix time, ns
}

type bucketState struct {
	err        *wire.Error   // why it can not be used; nil: it can
	barred     bool          // that is since this user may not use it, or not make it
	differs    []string      // settings that are not ours
	server.Tip               // of the stream, when a look last found the bucket in order; zero while none was seen
	past       uint64        // counts how often what it holds was no longer what it held before and more
	largest    int32         // message that the stream takes, in bytes; -1 for the server's limit
	copies     int           // of the stream
	batches    bool          // the stream takes atomic batches
	ahead      time.Duration // of the server's clock before ours
	late       bool          // the last look got no answer in time, or none to believe; a second one in a row counts
	sole       time.Time     // until then it is surely the only leader; zero: for ever
}

func newBucket(b *Account, spec spec.BucketSpec) *Bucket {
	k := &Bucket{
		account: b, spec: spec, stream: wire.BucketStream(spec.Name),
		state: link.NewTended(&bucketState{err: server.NotConnected()}), first: make(chan struct{}),
	}
	k.taken.free()
	return k
}

// Look has it looked at now.
func (k *Bucket) Look() { k.state.Look() }

// follow keeps state true until the link closes.
func (k *Bucket) follow() {
	seen := false
	k.state.Tend(k.account.link.Closing, k.inspect, func(old, now *bucketState) time.Duration {
		if !seen {
			seen = true
			close(k.first)
		}
		k.account.report("bucket", k.spec.Name, found{old.err, old.differs}, found{now.err, now.differs})
		k.compare(old, now)
		if now.barred && now.Created.IsZero() {
			return lookBarred
		}
		if now.err != nil || now.late {
			return lookTrouble
		}
		return lookEvery
	})
}

// inspect looks at the stream behind the bucket, and makes it if there never was one.
func (k *Bucket) inspect(open context.Context, old *bucketState) *bucketState {
	ctx, cancel := context.WithTimeout(open, k.account.link.Timeout())
	defer cancel()
	state := &bucketState{
		Tip: old.Tip, past: old.past, differs: old.differs, largest: old.largest, copies: old.copies, batches: old.batches,
		ahead: old.ahead, sole: old.sole,
	}
	if !k.account.link.NC.IsConnected() {
		state.err = server.NotConnected()
		return state
	}
	began := time.Now()
	want := bucketConfig(k.spec, k.account.replicas)
	info, err := k.info(ctx)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		// No change may begin on what it held, and be written once another is there.
		k.epochs.Add(1)
		if !old.Created.IsZero() && !k.spec.Leases { // an empty bucket in its place would say "there is nothing", which nobody knows
			state.err = k.missing("it was there before; make it again with its contents, or start this process anew to begin with an empty one")
			return state
		}
		if !old.Created.IsZero() {
			k.account.link.AwaitRemoval()
			ctx, cancel = context.WithTimeout(open, k.account.link.Timeout())
			defer cancel()
			began = time.Now()
		}
		var made jetstream.Stream
		if made, err = k.account.link.MakeStream(ctx, want); err == nil {
			info = made.CachedInfo()
		} else if errors.Is(err, jetstream.ErrStreamNameAlreadyInUse) { // made by another replica at the same time
			info, err = k.info(ctx)
		}
		if err != nil && k.account.link.Refused(wire.APIStreamCreate(k.stream), began) {
			state.err = k.missing("and this process may not make it: no permission to publish to " + wire.APIStreamCreate(k.stream))
			state.barred = true
			return state
		}
	}
	// One late answer proves no outage, and under overload several do not. Requests find out themselves.
	tolerated := old.err == nil && (!old.late || k.Delay() > 0)
	if errors.Is(err, context.DeadlineExceeded) && tolerated {
		state.late = true
		return state
	}
	if err != nil {
		state.err = k.unavailable(err, wire.APIStreamInfo(k.stream), began)
		state.barred = state.err.Details["reason"] == wire.PermissionDenied
		return state
	}
	if state.sole = server.SoleUntil(info.Cluster, began); !state.sole.IsZero() && time.Now().After(state.sole) {
		if tolerated { // the leader may have been elected just now
			state.late = true
			return state
		}
		state.err = wire.Errorf(wire.Unavailable, "the leader of bucket %s does not hear from a majority", k.spec.Name).With("reason", wire.JetStreamUnavailable)
		return state
	}
	if state.Tip = server.TipOf(info, began); !state.Continues(old.Tip) {
		state.past++
	}
	state.ahead = server.Ahead(began, time.Now(), info.TimeStamp)
	state.largest, state.copies = info.Config.MaxMsgSize, info.Config.Replicas
	state.batches = info.Config.AllowAtomicPublish
	if state.err = server.ServedBy(info.Config); state.err == nil {
		state.differs = told(k.stream, differences(want, info.Config))
	}
	return state
}

// info requests the stream's info. It goes through the requester, whose round trips measure the delay.
func (k *Bucket) info(ctx context.Context) (*jetstream.StreamInfo, error) {
	msg, err := k.account.link.Requests.Request(ctx, &nats.Msg{Subject: wire.APIStreamInfo(k.stream)})
	if err != nil {
		return nil, err
	}
	var reply struct {
		jetstream.StreamInfo
		Error *jetstream.APIError `json:"error"`
	}
	switch err := json.Unmarshal(msg.Data, &reply); { // with encoding/json, for which the client's types are written
	case err != nil:
		return nil, fmt.Errorf("decode stream info: %w", err)
	case reply.Error == nil:
		return &reply.StreamInfo, nil
	case reply.Error.ErrorCode == server.CodeStreamNotFound:
		return nil, jetstream.ErrStreamNotFound
	}
	return nil, reply.Error
}

// Delay is how late the server's answers currently are; see [link.Link.Delay].
func (k *Bucket) Delay() time.Duration { return k.account.link.Delay() }

// Now is the time by the clock of the server that has the bucket, as of the last look: what the times of revisions are to be
// held against. A replica's own clock may be wrong.
func (k *Bucket) Now() time.Time { return time.Now().Add(k.state.Load().ahead) }

func (k *Bucket) missing(why string) *wire.Error {
	return wire.Errorf(wire.Unavailable, "bucket %s is missing: %s", k.spec.Name, why).With("reason", wire.BucketMissing)
}

// unavailable says why a call that began at a time and failed with err could not be served.
func (k *Bucket) unavailable(err error, subject string, began time.Time) *wire.Error {
	old, isOld := errors.AsType[*wire.Error](err)
	switch {
	case !k.account.link.NC.IsConnected():
		return server.NotConnected().Because(err)
	case isOld:
		return old
	case k.account.link.Refused(subject, began):
		return wire.Errorf(wire.Unavailable, "this process is not permitted to use bucket %s", k.spec.Name).
			With("reason", wire.PermissionDenied).Because(fmt.Errorf("publish to %s refused: %w", subject, err))
	}
	return server.Refuses("bucket "+k.spec.Name, err)
}

// gaveUp is the error for a request that has stopped retrying: Busy under overload, otherwise Unavailable.
func (k *Bucket) gaveUp(err error, subject string, began time.Time) *wire.Error {
	if delay := k.Delay(); delay > 0 && errors.Is(err, context.DeadlineExceeded) && k.account.link.NC.IsConnected() {
		return wire.Errorf(wire.Busy, "answers from JetStream take %v; try again", delay.Round(time.Millisecond)).Because(err)
	}
	return k.unavailable(err, subject, began)
}

// Bucket implements [store.Log].
func (k *Bucket) Bucket() string { return k.spec.Name }

// Epoch implements [store.Log]. Part of it is in the state, so that nobody finds a new bucket usable under the epoch of the old one.
func (k *Bucket) Epoch() uint64 {
	return k.account.link.Changes.Load()<<32 + k.epochs.Load() + k.state.Load().past
}

// MaxValue implements [store.Log].
func (k *Bucket) MaxValue() int { return k.account.link.MaxValue() }

// Told implements [watch.Leader].
func (k *Bucket) Told() watch.Told {
	b := k.state.Load()
	t := watch.Told{Tip: b.Tip, Past: b.past}
	if b.err != nil {
		t.Err = b.err
	}
	return t
}

// Made is when the bucket was, as far as is known.
func (k *Bucket) Made() time.Time { return k.state.Load().Created }

// Usable returns why the bucket cannot be used now, nil if it can.
func (k *Bucket) Usable() error {
	if !k.account.link.NC.IsConnected() {
		return server.NotConnected()
	}
	if err := k.state.Load().err; err != nil {
		return err
	}
	return nil
}

// failed sorts the failure of a call: final errors as [*wire.Error], others to be tried again.
func (k *Bucket) failed(err error, subject string, began time.Time) error {
	k.Look()
	switch {
	case errors.Is(err, nats.ErrMaxPayload):
		return store.TooLarge("the message", 0, k.MaxValue()).Because(err)
	case !k.account.link.NC.IsConnected(), k.account.link.Refused(subject, began):
		return k.unavailable(err, subject, began)
	}
	return fmt.Errorf("ask %s: %w", subject, err)
}

// Store makes the store of a bucket of record.
func Store[D any](k *Bucket, codec store.Codec[D]) *store.Store[D] {
	return store.New(store.Log(k), codec, store.Config{EventType: k.spec.EventType})
}

// led tells whether what the stream's leader has just answered is surely so.
func (k *Bucket) led() error {
	until := k.state.Load().sole
	if until.IsZero() || time.Now().Before(until) {
		return nil
	}
	k.Look()
	return fmt.Errorf("the leader of bucket %s may be cut off from the others", k.spec.Name)
}

// Barred tells whether this user may not use it, or not make it.
func (k *Bucket) Barred() bool { return k.state.Load().barred }

// Check is its line of /readyz.
func (k *Bucket) Check() spec.Check {
	state := k.state.Load()
	return ours("bucket "+k.spec.Name, state.err, state.differs)
}
