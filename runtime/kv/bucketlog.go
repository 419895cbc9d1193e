package kv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"
	"github.com/synadia-io/orbit.go/jetstreamext"

	"muster/runtime/server"
	"muster/runtime/store"
	"muster/wire"
)

// tellFull is how often it is said that there is no room: every write would say it.
const tellFull = 10 * time.Second

// Last implements [store.Log].
func (k *Bucket) Last(ctx context.Context, key string) (store.Revision, error) {
	ask := server.Get{LastFor: wire.KeySubject(k.spec.Name, key)}
	r, err := k.get(ctx, ask)
	if err == nil && k.blocks(r) && k.unblock(ctx, r, 1) == nil {
		r, err = k.get(ctx, ask)
	}
	if err == nil {
		k.found(key, r.Revision)
	}
	return r, err
}

// After implements [store.Log].
func (k *Bucket) After(ctx context.Context, key string, rev uint64) (store.Revision, error) {
	return k.get(ctx, server.Get{NextFor: wire.KeySubject(k.spec.Name, key), Seq: rev + 1})
}

// At implements [store.Log].
func (k *Bucket) At(ctx context.Context, rev uint64) (store.Revision, error) {
	r, err := k.get(ctx, server.Get{Seq: rev})
	if err == nil && r.Revision == 0 {
		err = store.ErrGone
	}
	return r, err
}

// get asks the stream's leader for a message.
func (k *Bucket) get(ctx context.Context, ask server.Get) (store.Revision, error) {
	if err := k.Usable(); err != nil {
		return store.Revision{}, err
	}
	body, err := json.Marshal(ask)
	if err != nil {
		return store.Revision{}, fmt.Errorf("encode message get: %w", err)
	}
	subject, began := wire.APIMessageGet(k.stream), time.Now()
	msg, err := k.account.link.Requests.Request(ctx, &nats.Msg{Subject: subject, Data: body})
	if err != nil {
		return store.Revision{}, k.failed(err, subject, began)
	}
	if err := k.led(); err != nil {
		return store.Revision{}, err
	}
	var reply server.Got
	if err := json.Unmarshal(msg.Data, &reply); err != nil {
		return store.Revision{}, fmt.Errorf("decode message get: %w", err)
	}
	switch e := reply.Error; {
	case e == nil:
	case e.ErrorCode == server.CodeNoMessage:
		return store.Revision{}, nil
	default:
		return store.Revision{}, k.failed(e, subject, began)
	}
	m := reply.Message
	r := store.Revision{Key: wire.SubjectKey(k.spec.Name, m.Subject), Revision: m.Seq, Value: m.Data, Time: m.Time}
	if len(m.Header) > 0 {
		h, err := nats.DecodeHeadersMsg(m.Header)
		if err != nil {
			return store.Revision{}, fmt.Errorf("decode headers of revision %d: %w", m.Seq, err)
		}
		r.Header = h
		r.Marker, r.Purge = wire.Marked(h)
	}
	return r, nil
}

// Write implements [store.Log].
func (k *Bucket) Write(ctx context.Context, entries []store.Entry) (uint64, error) {
	if err := k.Usable(); err != nil { // at once
		return 0, err
	}
	if err := k.awaitLine(ctx); err != nil {
		return 0, err
	}
	return k.write(ctx, entries)
}

func (k *Bucket) write(ctx context.Context, entries []store.Entry) (revision uint64, err error) {
	if err := k.Usable(); err != nil {
		return 0, err
	}
	known, record := k.taken.last.Load(), &entries[len(entries)-1]
	defer func() { k.wrote(record.Key, record.Follows, known, revision, err) }()
	msgs := make([]*nats.Msg, len(entries))
	for i, e := range entries {
		msgs[i] = k.message(e)
	}
	began := time.Now()
	last, size := msgs[len(msgs)-1], 0
	for _, m := range msgs {
		size = max(size, len(m.Data))
	}
	if len(msgs) == 1 && !(record.Beside && k.state.Load().batches) { // a batch is stored only beside what it replaces
		reply, err := k.account.link.Requests.Request(ctx, last)
		return k.acknowledged(reply, err, last.Subject, size, began)
	}
	if revision, err = k.publish(ctx, msgs); err != nil {
		return 0, k.notWritten(err, last.Subject, size, began)
	}
	return revision, nil
}

// publish stores messages as one, and returns the last one's revision.
func (k *Bucket) publish(ctx context.Context, msgs []*nats.Msg) (uint64, error) {
	if err := k.Usable(); err != nil {
		return 0, err
	}
	if !k.state.Load().batches { // nor may its next leader be one that knows none, and would store the messages one by one
		return 0, k.unfit("atomic publish is disabled").Because(&jetstream.APIError{Code: 400, ErrorCode: server.CodeNoBatches})
	}
	ack, err := jetstreamext.PublishMsgBatch(ctx, k.account.link.JS, msgs, jetstreamext.BatchFlowControl{AckTimeout: k.account.link.Timeout()})
	if err != nil {
		return 0, err
	}
	return ack.Sequence, nil
}

// Send implements [store.Log].
func (k *Bucket) Send(entry store.Entry, then func(uint64, error)) {
	err := k.Usable()
	if err == nil {
		err = k.inLine()
	}
	if err != nil {
		then(0, err)
		return
	}
	msg, began, known := k.message(entry), time.Now(), k.taken.last.Load()
	subject, size, key, follows := msg.Subject, len(msg.Data), entry.Key, entry.Follows
	k.account.link.Requests.Send(msg, func(reply *nats.Msg, err error) {
		revision, err := k.acknowledged(reply, err, subject, size, began)
		k.wrote(key, follows, known, revision, err)
		then(revision, err)
	})
}

// acknowledged reads the answer to one write.
func (k *Bucket) acknowledged(reply *nats.Msg, err error, subject string, size int, began time.Time) (uint64, error) {
	if err != nil {
		return 0, k.notWritten(err, subject, size, began)
	}
	var ack server.Ack
	if err := json.Unmarshal(reply.Data, &ack); err != nil {
		return 0, fmt.Errorf("%w: decode ack: %w", store.ErrUnsure, err)
	}
	if ack.Error != nil {
		return 0, k.notWritten(ack.Error, subject, size, began)
	}
	return ack.Seq, nil
}

func (k *Bucket) message(e store.Entry) *nats.Msg {
	h := nats.Header(e.Header) // made for this write, and the same each time it is sent
	if h == nil {
		h = nats.Header{}
	}
	h[jetstream.ExpectedLastSubjSeqHeader] = []string{strconv.FormatUint(e.Follows, 10)}
	if k.spec.EventType != "" && (k.state.Load().copies > 1 || k.account.copied.Load()) {
		identify(h)
	}
	switch marker, _ := wire.Marked(h); {
	case e.TTL > 0:
		h[jetstream.MsgTTLHeader] = []string{server.TTL(e.TTL)}
	case marker && k.spec.Leases: // names come and go there, their markers are not to stay
		h[jetstream.MsgTTLHeader] = []string{time.Second.String()}
	}
	return &nats.Msg{Subject: wire.KeySubject(k.spec.Name, e.Key), Header: h, Data: e.Value}
}

// identify gives what becomes an event a message id. The bucket needs none, but the events stream stores no id twice, so
// that a leader that takes again what the last one had taken repeats nothing. A single server has no such leaders, and the
// id would cost it a tenth of its writes.
func identify(h nats.Header) {
	if id := h[wire.HeaderCEID]; id != nil {
		h[jetstream.MsgIDHeader] = id
	} else if marker, _ := wire.Marked(h); marker && h[jetstream.MsgIDHeader] == nil {
		h[jetstream.MsgIDHeader] = []string{nuid.Next()}
	}
}

// notWritten sorts the failure of a write: was it refused, did nobody take it, or is that not known?
func (k *Bucket) notWritten(err error, subject string, size int, began time.Time) error {
	if final, ok := errors.AsType[*wire.Error](err); ok { // nothing was sent
		return final
	}
	// Not errors.AsType[jetstream.JetStreamError]: a write's plain API errors have no such wrapper.
	if api := server.APIError(err); api != nil {
		switch server.RejectionOf(api) {
		case server.Conflict:
			return &store.Conflict{Found: server.SequenceIn(api.Description)}
		case server.Passing:
			if api.Code == tooManyRequests {
				return overloadError{err}
			}
			return k.failed(err, subject, began) // not stored, tried again
		case server.Unfit:
			return k.unfit(api.Description).Because(err)
		case server.Outdated:
			return wire.Errorf(wire.Unavailable, "the NATS server is too old, Muster needs %s or newer: %s", server.Needed, api.Description).
				With("reason", wire.ServerTooOld).With("needed_version", server.Needed).Because(err)
		case server.Oversized: // the operator has set a limit of his own
			return store.TooLarge("the record", size, int(k.state.Load().largest)).Because(err)
		case server.NoRoom:
			if told := k.fullTold.Load(); time.Since(time.Unix(0, told)) >= tellFull && k.fullTold.CompareAndSwap(told, time.Now().UnixNano()) {
				k.account.link.Log.Error("jetstream has no room", "bucket", k.spec.Name, "cause", err)
			}
			return wire.Errorf(wire.Unavailable, "JetStream has no room for the change: %s", api.Description).
				With("reason", wire.JetStreamUnavailable).Because(err)
		case server.Unlisted:
		}
		return fmt.Errorf("write to %s: %w", subject, wire.AsError(err))
	}
	switch {
	case errors.Is(err, nats.ErrNoResponders), errors.Is(err, nats.ErrMaxPayload), errors.Is(err, nats.ErrConnectionClosed),
		errors.Is(err, nats.ErrConnectionReconnecting), errors.Is(err, nats.ErrReconnectBufExceeded), k.account.link.Refused(subject, began):
		return k.failed(err, subject, began)
	}
	k.Look()
	return fmt.Errorf("%w: %w", store.ErrUnsure, err)
}

// tooManyRequests is JetStream's status for a full inbound queue and for too many open batches.
const tooManyRequests = 429

// overloadError marks such a rejection, so that the store retries and then answers Busy.
type overloadError struct{ error }

func (overloadError) Overloaded() {}

func (e overloadError) Unwrap() error { return e.error }

// unfit is the error of a write that takes what the stream behind the bucket does not have.
func (k *Bucket) unfit(lacks string) *wire.Error {
	return wire.Errorf(wire.Unavailable, "bucket %s lacks what this takes: %s; /readyz says what to do", k.spec.Name, lacks).
		With("reason", wire.BucketMissing)
}

// Keys implements [store.Log].
func (k *Bucket) Keys(ctx context.Context) ([]string, error) {
	if err := k.Usable(); err != nil {
		return nil, err
	}
	began := time.Now()
	var subjects map[string]uint64
	s, err := k.account.link.JS.Stream(ctx, k.stream)
	if err == nil {
		var info *jetstream.StreamInfo
		if info, err = s.Info(ctx, jetstream.WithSubjectFilter(k.spec.Records())); err == nil {
			subjects = info.State.Subjects
		}
	}
	if err == nil {
		err = k.led()
	}
	if err != nil && ctx.Err() != nil && time.Since(began) < k.account.link.Timeout() { // too soon to blame JetStream
		return nil, wire.Errorf(wire.DeadlineExceeded, "the deadline passed while listing bucket %s", k.spec.Name).
			With("outcome", wire.NotApplied).Because(err)
	}
	if err != nil {
		return nil, k.gaveUp(err, wire.APIStreamInfo(k.stream), began)
	}
	keys := make([]string, 0, len(subjects))
	for subject := range subjects {
		keys = append(keys, wire.SubjectKey(k.spec.Name, subject))
	}
	slices.Sort(keys)
	return keys, nil
}
