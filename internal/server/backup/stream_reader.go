package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/flow"
	"muster/internal/scan"
	"muster/wire"
)

const (
	idleCheck     = 200 * time.Millisecond // wait for a message, after which the reader asks whether there is more
	replaceAfter  = 3 * time.Second        // silence after which it replaces its consumer
	stallTimeout  = 30 * time.Second       // time without a message after which a failure is final
	consumerRetry = 10 * time.Second       // between attempts to create a consumer

	maxBatch = 20_000 // messages in one pull; a subscription buffers 65,536
)

// streamReader visits a stream's messages, at least up to the last sequence in the stream's cached
// info. For a bucket it continues until it has caught up with the writers. Only then is it certain
// to have seen a value of every key, because a write may evict a key's unread history.
//
// It reads through a consumer, which is fastest. While it gets none, for example because other users have
// taken them all, it asks the stream's leader for each message.
type streamReader struct {
	js     jetstream.JetStream
	stream jetstream.Stream
	visit  func(*message, nats.Header) error

	name     string
	isBucket bool
	goal     uint64 // the sequence to read up to
	missed   bool   // a message was gone when it was read, so a write after goal may have replaced it

	seq         uint64 // of the last visited message
	withinBatch bool   // that message is part of an atomic batch, and not its end
	largest     int    // the size to expect of a message
	window      flow.Window
	progressAt  time.Time
	visitErr    error
	done        bool
}

// run reads the stream. It replaces a consumer that fails or falls silent, which happens when a
// server stops or rejoins the cluster.
func (r *streamReader) run(ctx context.Context) error {
	info := r.stream.CachedInfo()
	if info.State.Msgs == 0 {
		return nil
	}
	r.name, r.isBucket, r.goal = info.Config.Name, info.Config.MaxMsgsPerSubject > 0, info.State.LastSeq
	r.largest, r.window = int(info.State.Bytes/info.State.Msgs), flow.MinWindow //nolint:gosec // the size of one message
	r.progressAt = time.Now()
	for consumeAt := r.progressAt; !r.done; {
		if !time.Now().Before(consumeAt) && !r.consume(ctx) {
			consumeAt = time.Now().Add(consumerRetry)
		}
		if r.done || r.visitErr != nil {
			break
		}
		// The last messages may have expired, or the consumer may have been on a server that lags.
		if err := r.get(ctx); err != nil {
			if r.visitErr != nil || time.Since(r.progressAt) > stallTimeout || !ctxtime.Sleep(ctx, idleCheck) {
				return err
			}
			r.window = flow.MinWindow
		}
	}
	return r.visitErr
}

// accept visits the next message.
func (r *streamReader) accept(m *message, header nats.Header) error {
	r.missed = r.missed || m.Seq != r.seq+1
	r.seq, r.largest = m.Seq, max(r.largest, len(m.Header)+len(m.Data))
	r.withinBatch = header.Get("Nats-Batch-Id") != "" && header.Get("Nats-Batch-Commit") == ""
	r.visitErr = r.visit(m, header)
	r.progressAt = time.Now()
	return r.visitErr
}

// consume reads with a new consumer for as long as that delivers. It reports whether it got one.
func (r *streamReader) consume(ctx context.Context) bool {
	consumer, err := r.stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: r.seq + 1, AckPolicy: jetstream.AckNonePolicy,
		InactiveThreshold: stallTimeout, Replicas: 1, MemoryStorage: true,
	})
	if err != nil {
		return false
	}
	nc, name := r.js.Conn(), consumer.CachedInfo().Name
	defer nc.Publish(wire.APIConsumerDelete(r.name, name), nil) //nolint:errcheck // it also expires
	inbox, err := nc.SubscribeSync(nc.NewInbox())
	if err != nil {
		return false
	}
	defer inbox.Unsubscribe() //nolint:errcheck // fails only if the connection is closed
	p := puller{streamReader: r, inbox: inbox, subject: wire.APIConsumerNext(r.name, name)}
	for oversized := false; !r.done; {
		request := pullRequest{Batch: maxBatch, MaxBytes: int(r.window), Expires: idleCheck}
		if oversized {
			request.Batch, request.MaxBytes = 1, 0
		}
		busy := flow.Busy(nc)
		bytes, status, err := p.pull(ctx, request)
		oversized = status == statusFull && bytes < request.MaxBytes/2
		if err != nil {
			r.window = flow.MinWindow
		}
		if err != nil || bytes == 0 && !oversized {
			break
		}
		r.window = r.window.After(bytes, busy())
	}
	return true
}

// puller sends the pull requests of one consumer. nats.go's own would time out behind a large message,
// and cannot change their size.
type puller struct {
	*streamReader
	inbox     *nats.Subscription
	subject   string
	delivered uint64 // the consumer's sequence
}

type pullRequest struct {
	Batch    int           `json:"batch"`
	MaxBytes int           `json:"max_bytes,omitempty"`
	Expires  time.Duration `json:"expires"`
}

// statusFull ends a pull whose next message does not fit. It also ends one whose consumer is gone.
const statusFull = "409"

// pull visits the messages of one request. It returns their size, and the status that ended them, if any.
func (p *puller) pull(ctx context.Context, request pullRequest) (bytes int, status string, err error) {
	body, _ := json.Marshal(request) // no field can fail
	if err := p.js.Conn().PublishRequest(p.subject, p.inbox.Subject, body); err != nil {
		return 0, "", err
	}
	for count := 0; !p.done; count++ {
		if request.MaxBytes == 0 && count == request.Batch || request.MaxBytes > 0 && bytes >= request.MaxBytes {
			break // the server sends no status then
		}
		m, err := p.next(ctx)
		if err != nil {
			return bytes, "", err
		} else if m.Reply == "" {
			return bytes, m.Header.Get("Status"), nil
		}
		meta, err := m.Metadata()
		if p.delivered++; err != nil || meta.Sequence.Consumer != p.delivered {
			return bytes, "", cmp.Or(err, errors.New("a message was lost"))
		}
		if err := p.accept(&message{m.Subject, meta.Sequence.Stream, encodeHeader(m.Header), m.Data, meta.Timestamp}, m.Header); err != nil {
			return bytes, "", err
		}
		bytes += m.Size()
		p.done = p.seq >= p.goal && (!p.isBucket || meta.NumPending == 0 && !p.withinBatch)
	}
	return bytes, "", nil
}

func (p *puller) next(ctx context.Context) (*nats.Msg, error) {
	if waiting, _, _ := p.inbox.Pending(); waiting == 0 {
		var cancel context.CancelFunc
		ctx, cancel = flow.WithSilence(ctx, p.js.Conn(), replaceAfter)
		defer cancel()
	}
	return p.inbox.NextMsgWithContext(ctx)
}

// get reads about one window of messages without a consumer.
func (r *streamReader) get(ctx context.Context) error {
	var mu sync.Mutex
	got := map[uint64]*message{}
	busy, bytes := flow.Busy(r.js.Conn()), 0
	count := uint64(int(r.window) / r.largest) //nolint:gosec // both are positive
	found, err := scan.Read(ctx, func(ctx context.Context, after uint64) (wire.Revision, error) {
		m, err := nextMessage(ctx, r.js.Conn(), r.name, after)
		if m == nil {
			return wire.Revision{}, err
		}
		mu.Lock()
		defer mu.Unlock()
		got[m.Seq], bytes = m, bytes+len(m.Subject)+len(m.Header)+len(m.Data)
		return wire.Revision{Revision: m.Seq}, nil
	}, r.seq, min(r.seq+count, r.goal))
	if err != nil {
		return err
	}
	r.window = r.window.After(bytes, busy())
	for _, f := range found {
		header, err := decodeHeader(got[f.Revision].Header)
		if err != nil {
			return fmt.Errorf("message %d: %w", f.Revision, err)
		}
		if err := r.accept(got[f.Revision], header); err != nil {
			return err
		}
	}
	r.done = len(found) == 0 || r.seq >= r.goal && (!r.isBucket || !r.missed && !r.withinBatch)
	if r.done || r.seq < r.goal {
		return nil
	}
	// Whatever replaced a missed message is stored by now. Waiting until there is no next message would
	// never end for a busy bucket.
	info, err := r.stream.Info(ctx)
	if err == nil {
		r.goal, r.missed = info.State.LastSeq, false
	}
	return err
}
