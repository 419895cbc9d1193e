package kv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"muster/internal/written"
	"muster/runtime/server"
	"muster/runtime/store"
	"muster/wire"
)

// This file implements store.Log on a Bucket: reads from the stream leader, and compare-and-set writes.
//
// The events stream sources some buckets, so that each of their revisions becomes an event. It
// copies only sequences above the last one that it copied. A bucket is "aligned" if its next write
// gets such a sequence, which may not hold after the bucket was recreated. k.events checks that,
// using the revisions that Last and the writes return, and makes writes wait or fail until the
// bucket is aligned.

// fullLogInterval limits how often a full JetStream store is logged, since every write fails then.
const fullLogInterval = 10 * time.Second

// Last reads the last revision of a key from the stream leader. It implements [store.Log].
func (k *Bucket) Last(ctx context.Context, key string) (store.Revision, error) {
	req := server.GetRequest{LastFor: wire.KeySubject(k.spec.Name, key)}
	r, err := k.get(ctx, req)
	// An older server cannot copy a purge marker (a rollup) to the events stream. If r is such a
	// marker, ReplaceRollup replaces it with a newer revision and returns true, so read the key
	// again.
	if err == nil && k.events.ReplaceRollup(ctx, r) {
		r, err = k.get(ctx, req)
	}
	if err == nil {
		k.events.AfterRead(key, r.Revision)
	}
	return r, err
}

// After reads the first stored revision of a key with a sequence above rev. It implements
// [store.Log].
func (k *Bucket) After(ctx context.Context, key string, rev uint64) (store.Revision, error) {
	return k.get(ctx, server.GetRequest{NextFor: wire.KeySubject(k.spec.Name, key), Seq: rev + 1})
}

// At reads a revision by its sequence, or returns [store.ErrGone]. It implements [store.Log].
func (k *Bucket) At(ctx context.Context, rev uint64) (store.Revision, error) {
	r, err := k.get(ctx, server.GetRequest{Seq: rev})
	if err == nil && r.Revision == 0 {
		err = store.ErrGone
	}
	return r, err
}

// get requests one message from the stream leader. The result has Revision 0 if none matches.
func (k *Bucket) get(ctx context.Context, req server.GetRequest) (store.Revision, error) {
	if err := k.awaitUsable(ctx); err != nil {
		return store.Revision{}, err
	}
	body, err := json.Marshal(req)
	if err != nil {
		return store.Revision{}, fmt.Errorf("encode message get: %w", err)
	}
	subject, start := wire.APIMessageGet(k.stream), time.Now()
	msg, err := k.account.link.Requests.Request(ctx, &nats.Msg{Subject: subject, Data: body})
	if err != nil {
		return store.Revision{}, k.requestError(err, subject, start)
	}
	if err := k.checkLeader(); err != nil { // a leader without a majority may have replied with old data
		return store.Revision{}, err
	}
	var reply server.GetReply
	if err := json.Unmarshal(msg.Data, &reply); err != nil {
		return store.Revision{}, fmt.Errorf("decode message get: %w", err)
	}
	switch e := reply.Error; {
	case e == nil:
	case e.ErrorCode == server.CodeNoMessage:
		return store.Revision{}, nil
	default:
		return store.Revision{}, k.requestError(e, subject, start)
	}
	return revisionOf(&reply, wire.SubjectKey(k.spec.Name, reply.Message.Subject))
}

// revisionOf converts a stored message to a revision of key.
func revisionOf(reply *server.GetReply, key string) (store.Revision, error) {
	m := reply.Message
	r := store.Revision{Key: key, Revision: m.Seq, Value: m.Data, Time: m.Time}
	if len(m.Header) > 0 {
		h, err := nats.DecodeHeadersMsg(m.Header)
		if err != nil {
			return store.Revision{}, fmt.Errorf("decode headers of revision %d: %w", m.Seq, err)
		}
		r.Header = h
		r.Marker, r.Purge = wire.MarkerOf(h) // whether it is a delete marker, and whether a purge
	}
	return r, nil
}

// Write stores all entries atomically and returns the revision of the last one. The write fails
// unless the current revision of each entry's key equals that entry's Follows. It implements
// [store.Log].
func (k *Bucket) Write(ctx context.Context, entries []store.Entry) (uint64, error) {
	if err := k.Usable(); err != nil { // fail before waiting
		return 0, err
	}
	if err := k.events.AwaitAligned(ctx); err != nil {
		return 0, err
	}
	revision, err := k.write(ctx, entries)
	if err == nil || errors.Is(err, store.ErrUnacknowledged) || wire.AsError(err).Details["outcome"] == wire.Unknown {
		written.Mark(ctx)
	}
	return revision, err
}

// write is Write without waiting for the bucket's sequence to be aligned with the events stream.
func (k *Bucket) write(ctx context.Context, entries []store.Entry) (revision uint64, err error) {
	if err := k.Usable(); err != nil {
		return 0, err
	}
	lastSeq, record := k.events.LastSeq(), &entries[len(entries)-1]
	defer func() { k.events.AfterWrite(record.Key, record.Follows, lastSeq, revision, err) }()
	msgs := make([]*nats.Msg, len(entries))
	for i, e := range entries {
		msgs[i] = k.message(e)
	}
	start := time.Now()
	last, size := msgs[len(msgs)-1], 0
	for _, m := range msgs {
		size = max(size, len(m.Data))
	}
	// An entry with Beside set must fail unless there is space for both the old and the new value.
	// A full bucket accepts a plain write that is no larger than the value it replaces, but rejects
	// an atomic batch. Such an entry is therefore sent as a batch of one, if the stream allows
	// batches.
	if len(msgs) == 1 && !(record.Beside && k.state.Load().atomicPublish) {
		reply, err := k.account.link.Requests.Request(ctx, last)
		return k.parseAck(reply, err, last.Subject, size, start)
	}
	if revision, err = k.publish(ctx, msgs); err != nil {
		return 0, k.writeError(err, last.Subject, size, start)
	}
	return revision, nil
}

// publish stores messages as an atomic batch and returns the revision of the last one.
func (k *Bucket) publish(ctx context.Context, msgs []*nats.Msg) (uint64, error) {
	if err := k.Usable(); err != nil {
		return 0, err
	}
	if !k.state.Load().atomicPublish { // a server without batch support would store the messages one by one
		return 0, k.errUnsupported("atomic publish is disabled").Because(&jetstream.APIError{Code: 400, ErrorCode: server.CodeNoBatches})
	}
	ack, err := jetstreamext.PublishMsgBatch(ctx, k.account.link.JS, msgs, jetstreamext.BatchFlowControl{AckTimeout: k.account.link.Timeout()})
	if err != nil {
		return 0, err
	}
	return ack.Sequence, nil
}

// Replicated reports whether the bucket is stored on several servers and accepts atomic batches.
// Package store then combines concurrent writes into batches.
func (k *Bucket) Replicated() bool {
	state := k.state.Load()
	return state.replicas > 1 && state.atomicPublish
}

// Send writes one entry asynchronously and calls done once with the result. It implements
// [store.Log].
func (k *Bucket) Send(entry store.Entry, done func(uint64, error)) {
	err := k.Usable()
	if err == nil {
		err = k.events.CheckAligned()
	}
	if err != nil {
		done(0, err)
		return
	}
	msg, start, lastSeq := k.message(entry), time.Now(), k.events.LastSeq()
	subject, size, key, follows := msg.Subject, len(msg.Data), entry.Key, entry.Follows
	k.account.link.Requests.Send(msg, func(reply *nats.Msg, err error) {
		revision, err := k.parseAck(reply, err, subject, size, start)
		k.events.AfterWrite(key, follows, lastSeq, revision, err)
		done(revision, err)
	})
}

// parseAck returns the revision from the reply to a single write, or the write's error.
func (k *Bucket) parseAck(reply *nats.Msg, err error, subject string, size int, start time.Time) (uint64, error) {
	if err != nil {
		return 0, k.writeError(err, subject, size, start)
	}
	var ack server.Ack
	if err := json.Unmarshal(reply.Data, &ack); err != nil {
		return 0, fmt.Errorf("%w: decode ack: %w", store.ErrUnacknowledged, err)
	}
	if ack.Error != nil {
		return 0, k.writeError(ack.Error, subject, size, start)
	}
	return ack.Seq, nil
}

// message builds the compare-and-set message for an entry. It modifies e.Header.
//
// The message must have no Nats-Msg-Id. A leader of the events stream can remember the IDs of messages
// that it failed to store. If it is elected again, it drops them as duplicates, and their events are lost.
func (k *Bucket) message(e store.Entry) *nats.Msg {
	h := nats.Header(e.Header) // owned by this write, and reused for its retries
	if h == nil {
		h = nats.Header{}
	}
	// An earlier send may have been part of a batch.
	delete(h, jetstreamext.BatchIDHeader)
	delete(h, jetstreamext.BatchSeqHeader)
	delete(h, jetstreamext.BatchCommitHeader)
	if !e.Unconditional {
		h[jetstream.ExpectedLastSubjSeqHeader] = []string{strconv.FormatUint(e.Follows, 10)}
	}
	switch marker, _ := wire.MarkerOf(h); {
	case e.TTL > 0:
		h[jetstream.MsgTTLHeader] = []string{server.TTL(e.TTL)}
	case marker && k.spec.Leases: // lease keys are short-lived, so their delete markers must not accumulate
		h[jetstream.MsgTTLHeader] = []string{time.Second.String()}
	}
	return &nats.Msg{Subject: wire.KeySubject(k.spec.Name, e.Key), Header: h, Data: e.Value}
}

// writeError classifies a failed write of size bytes that was sent to subject at start. It returns
// a [*store.Conflict] if the key was at another revision, a [*wire.Error] if the write must not be
// retried, an error that wraps [store.ErrUnacknowledged] if the write may have been stored, or any other
// error if nothing was stored and the write can be retried.
func (k *Bucket) writeError(err error, subject string, size int, start time.Time) error {
	if final, ok := errors.AsType[*wire.Error](err); ok { // nothing was sent
		return final
	}
	// errors.AsType[jetstream.JetStreamError] would miss the unwrapped API error of a write.
	if api := server.APIError(err); api != nil {
		switch server.RejectionOf(api) {
		case server.Conflict:
			return &store.Conflict{Found: server.SequenceIn(api.Description)}
		case server.Transient:
			if api.Code == tooManyRequests {
				return overloadError{err}
			}
			return k.requestError(err, subject, start) // nothing was stored; package store retries the write
		case server.Unsupported: // the stream lacks a required feature
			return k.errUnsupported(api.Description).Because(err)
		case server.Outdated:
			return wire.Errorf(wire.Unavailable, "the NATS server is too old, Muster needs %s or newer: %s", server.Needed, api.Description).
				With("reason", wire.ServerTooOld).With("needed_version", server.Needed).Because(err)
		case server.Oversized: // the operator has set max_msg_size on the stream
			return store.TooLarge("the record", size, int(k.state.Load().maxMsgSize)).Because(err)
		case server.NoRoom:
			if logged := k.fullLoggedAt.Load(); time.Since(time.Unix(0, logged)) >= fullLogInterval && k.fullLoggedAt.CompareAndSwap(logged, time.Now().UnixNano()) {
				k.account.link.Log.Error("jetstream storage is full", "bucket", k.spec.Name, "cause", err)
			}
			full := wire.Errorf(wire.Unavailable, "JetStream has no storage left for the change: %s", api.Description).
				With("reason", wire.JetStreamUnavailable).Because(err)
			// A stream's limits and a failed disk share a code. After the latter, the write may be in
			// the file, or on the other servers.
			if api.ErrorCode == codeStoreFailed && !strings.HasPrefix(api.Description, "maximum ") {
				full.With("outcome", wire.Unknown)
			}
			return full
		case server.Unexpected:
		}
		return fmt.Errorf("write to %s: %w", subject, wire.AsError(err))
	}
	// These errors, and a denied publish, prove that nothing was stored.
	switch {
	case errors.Is(err, nats.ErrNoResponders), errors.Is(err, nats.ErrMaxPayload), errors.Is(err, nats.ErrConnectionClosed),
		errors.Is(err, nats.ErrConnectionReconnecting), errors.Is(err, nats.ErrReconnectBufExceeded), k.account.link.DeniedPublish(subject, start):
		return k.requestError(err, subject, start)
	}
	k.Poll() // the bucket may have become unavailable
	return fmt.Errorf("%w: %w", store.ErrUnacknowledged, err)
}

// tooManyRequests is JetStream's status for a full inbound queue and for too many open batches.
const tooManyRequests = 429

// overloadError marks a tooManyRequests rejection. Package store retries the write, and returns the
// error code Busy if it runs out of time or attempts.
type overloadError struct{ error }

func (overloadError) Overloaded() {}

func (e overloadError) Unwrap() error { return e.error }

// errUnsupported is the error for a write that needs a setting which the bucket's stream lacks.
func (k *Bucket) errUnsupported(detail string) *wire.Error {
	return wire.Errorf(wire.Unavailable, "bucket %s lacks a setting that this write needs: %s; see /readyz for the fix", k.spec.Name, detail).
		With("reason", wire.BucketMissing)
}

// Keys returns the bucket's keys in sorted order, including keys with a delete marker but not those
// of idempotency records. It implements [store.Log].
func (k *Bucket) Keys(ctx context.Context) ([]string, error) {
	if err := k.awaitUsable(ctx); err != nil {
		return nil, err
	}
	start := time.Now()
	var info *jetstream.StreamInfo
	s, err := k.account.link.JS.Stream(ctx, k.stream)
	if err == nil {
		info, err = s.Info(ctx, jetstream.WithSubjectFilter(k.spec.Records()))
	}
	if err == nil {
		err = k.checkLeader()
	}
	// A deadline that was shorter than the usual timeout is no evidence of an outage.
	if err != nil && ctx.Err() != nil && time.Since(start) < k.account.link.Timeout() {
		return nil, wire.Errorf(wire.DeadlineExceeded, "the deadline passed while listing bucket %s", k.spec.Name).
			With("outcome", wire.NotApplied).Because(err)
	}
	if err != nil {
		return nil, k.errExhausted(err, wire.APIStreamInfo(k.stream), start) // Busy under overload, otherwise Unavailable
	}
	keys := make([]string, 0, len(info.State.Subjects))
	for subject := range info.State.Subjects {
		keys = append(keys, wire.SubjectKey(k.spec.Name, subject))
	}
	slices.Sort(keys)
	return keys, nil
}

var _ store.Log = (*Bucket)(nil)
