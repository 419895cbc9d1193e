// Package backlog counts, drops and dead-letters a function's waiting work for the registry. It uses only the
// function's streams, so it works while the function is down. The function wrote those, so they may hold
// anything. Start with [Of].
package backlog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/go-json-experiment/json"

	"muster/internal/custom"
	"muster/internal/scan"
	"muster/internal/written"
	"muster/runtime/kv"
	"muster/runtime/server"
	"muster/wire"
)

// Backlog is the waiting work of one function. Its errors are [*wire.Error] values.
type Backlog struct {
	account  *kv.Account
	function string
	bucket   string
	stream   string           // of the bucket
	now      func() time.Time // by the NATS server's clock
}

// Of returns a function's backlog.
func Of(account *kv.Account, function string, now func() time.Time) Backlog {
	bucket := custom.Bucket(function)
	return Backlog{account, function, bucket, wire.BucketStream(bucket), now}
}

// Message is a message of a stream. Its Key is the whole subject, and its headers are not decoded.
type Message struct {
	wire.Revision
	Bytes int // that it takes in the stream
}

// storedOverhead is what JetStream stores with a message.
const storedOverhead = 34

// Next returns the first message after a sequence that matches filter, or the zero value. A stream that does
// not exist has no messages.
func Next(ctx context.Context, account *kv.Account, stream, filter string, after uint64) (Message, error) {
	var got server.GetReply
	body, err := json.Marshal(server.GetRequest{NextFor: filter, Seq: after + 1})
	if err == nil {
		err = account.Link().Ask(ctx, wire.APIMessageGet(stream), body, &got)
	}
	if e := got.Error; err == nil && e != nil && e.ErrorCode != server.CodeNoMessage && e.ErrorCode != server.CodeStreamNotFound {
		err = e
	}
	if err != nil {
		return Message{}, server.AsUnavailable("stream "+stream, err)
	}
	if got.Error != nil {
		return Message{}, nil
	}

	m := got.Message
	revision := wire.Revision{Key: m.Subject, Revision: m.Seq, Value: m.Data, Time: m.Time}
	return Message{revision, len(m.Subject) + len(m.Header) + len(m.Data) + storedOverhead}, nil
}

// reader reads the keys of the bucket that match filter.
func (b Backlog) reader(filter string) scan.Next {
	return func(ctx context.Context, after uint64) (wire.Revision, error) {
		m, err := Next(ctx, b.account, b.stream, wire.KeySubject(b.bucket, filter), after)
		if m.Key != "" {
			m.Key = wire.SubjectKey(b.bucket, m.Key)
		}
		return m.Revision, err
	}
}

// Limits of one count of keys, which status and every scrape of the metrics may repeat.
const (
	countRevisions = 1000
	countBytes     = 4 << 20
	countTime      = 500 * time.Millisecond
)

// visitFirst visits the first values after a revision, and reports whether those were all.
func (b Backlog) visitFirst(ctx context.Context, filter string, after uint64, visit func(wire.Revision)) (isComplete bool, err error) {
	began, next := time.Now(), b.reader(filter)

	for revisions, bytes := 0, 0; revisions < countRevisions && bytes < countBytes && time.Since(began) < countTime; {
		batch, err := scan.Read(ctx, next, after, after+readAhead)
		if err != nil || len(batch) == 0 {
			return err == nil, err
		}

		for _, r := range batch {
			if len(r.Value) > 0 {
				visit(r)
			}
			after = r.Revision
			revisions++
			bytes += len(r.Value)
		}
	}
	return false, nil
}

// readAhead is the number of sequences that are read at once.
const readAhead = 128

// purge removes the messages that match filter up to a sequence, or all if that is 0, and returns their number.
func (b Backlog) purge(ctx context.Context, stream, filter string, through uint64) (uint64, error) {
	if through > 0 {
		through++
	}
	var reply struct {
		server.Ack
		Purged uint64 `json:"purged"`
	}

	// A large purge outlasts the usual timeout of the JetStream API.
	written.Mark(ctx)
	msg, err := b.account.Link().NC.RequestWithContext(ctx, wire.APIPurge(stream), fmt.Appendf(nil, `{"filter":%q,"seq":%d}`, filter, through))
	if err == nil {
		err = json.Unmarshal(msg.Data, &reply)
	}
	if err == nil && reply.Error != nil && reply.Error.ErrorCode != server.CodeStreamNotFound {
		err = reply.Error
	}
	return reply.Purged, asUnavailable(stream, err)
}

func (b Backlog) purgeKeys(ctx context.Context, filter string, through uint64) (uint64, error) {
	return b.purge(ctx, b.stream, wire.KeySubject(b.bucket, filter), through)
}

func asUnavailable(stream string, err error) error {
	if _, isFinal := errors.AsType[*wire.Error](err); err == nil || isFinal {
		return err
	}
	return server.AsUnavailable("stream "+stream, err)
}

// checkPermission fails for a NATS user from an earlier release.
func (b Backlog) checkPermission(ctx context.Context) error {
	if b.account.Permits(ctx, wire.APIPurge(b.stream)) {
		return nil
	}
	return wire.Errorf(wire.Unavailable, "the registry's NATS user may not remove the waiting work of %s; run muster perms again, reload the servers, and repeat this request",
		b.function).With("reason", wire.PermissionDenied)
}
