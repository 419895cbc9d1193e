package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
)

const (
	idleCheck    = 200 * time.Millisecond // silence after which the reader asks whether there is more
	replaceAfter = 3 * time.Second        // silence after which it replaces its consumer
	stallTimeout = 30 * time.Second       // silence after which it gives up
)

// streamReader visits a stream's messages, at least up to the last sequence in the stream's cached
// info. For a bucket it continues until it has caught up with the writers. Only then is it certain
// to have seen a value of every key, because a write may evict a key's unread history.
type streamReader struct {
	js     jetstream.JetStream
	stream jetstream.Stream
	visit  func(*message, nats.Header) error

	seq        uint64 // of the last visited message
	progressAt time.Time
	visitErr   error
}

// run reads the stream. It replaces a consumer that fails or falls silent, which happens when a
// server stops or rejoins the cluster.
func (r *streamReader) run(ctx context.Context) error {
	if r.stream.CachedInfo().State.Msgs == 0 {
		return nil
	}
	for r.progressAt = time.Now(); ; {
		err := r.consume(ctx)
		if err == nil || r.visitErr != nil || time.Since(r.progressAt) > stallTimeout || !ctxtime.Sleep(ctx, idleCheck) {
			return err
		}
	}
}

// consume continues with a new consumer. It returns nil when the stream has been read.
func (r *streamReader) consume(ctx context.Context) error {
	info := r.stream.CachedInfo()
	isBucket := info.Config.MaxMsgsPerSubject > 0
	consumer, err := r.stream.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: r.seq + 1, InactiveThreshold: stallTimeout, MaxResetAttempts: 1,
	})
	if err != nil {
		return err
	}
	messages, err := consumer.Messages(jetstream.PullMaxBytes(16 << 20))
	if err != nil {
		return err
	}
	defer messages.Stop()
	for created := time.Now(); ctx.Err() == nil; {
		m, err := messages.Next(jetstream.NextMaxWait(idleCheck))
		if errors.Is(err, nats.ErrTimeout) {
			// The last messages may have expired, or the consumer may be on a server that lags.
			if next, err := nextMessage(ctx, r.js.Conn(), info.Config.Name, r.seq); err != nil || next == nil {
				return err
			} else if min(time.Since(created), time.Since(r.progressAt)) > replaceAfter {
				return fmt.Errorf("the servers stopped sending after message %d", r.seq)
			}
			continue
		} else if err != nil {
			return err
		}
		meta, err := m.Metadata()
		if err != nil {
			return err
		}
		r.seq = meta.Sequence.Stream
		if r.visitErr = r.visit(&message{m.Subject(), r.seq, encodeHeader(m.Headers()), m.Data(), meta.Timestamp}, m.Headers()); r.visitErr != nil {
			return r.visitErr
		}
		r.progressAt = time.Now()
		withinBatch := m.Headers().Get("Nats-Batch-Id") != "" && m.Headers().Get("Nats-Batch-Commit") == ""
		if r.seq >= info.State.LastSeq && (!isBucket || meta.NumPending == 0 && !withinBatch) {
			return nil
		}
	}
	return ctx.Err()
}
