package reader

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime/server"
	"muster/wire"
)

// CatchUp reads the messages stored in r.Stream through a pull consumer, which it deletes
// afterwards. It passes each message to r.OnMessage and calls flush after each batch, also after an
// incomplete one.
//
// CatchUp returns after an empty batch, or after an incomplete batch that reached the stream
// sequence target. The consumer may run on a lagging follower, so success does not mean that target
// was reached. timeout applies to creating the consumer and to each batch.
func (r Reader) CatchUp(ctx context.Context, target uint64, batchSize int, timeout time.Duration, flush func()) error {
	nc, c := r.Link.NC, &consumer{Reader: r}
	sub, err := nc.SubscribeSync(nc.NewInbox())
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", r.Stream, err)
	}
	defer sub.Unsubscribe()                               //nolint:errcheck // fails only if the connection is closed
	if _, err := c.create(ctx, "", timeout); err != nil { // no deliver subject, so a pull consumer
		return err
	}
	// The reply is ignored: a consumer that is not deleted expires.
	defer r.Link.Requests.Send(&nats.Msg{Subject: wire.APIConsumerDelete(r.Stream, c.name)}, func(*nats.Msg, error) {})

	// Batches have no byte limit, because with DeliverLastPerSubjectPolicy nats-server skips a message
	// that exceeds the limit.
	requestBatch := func() error {
		defer runtime.Gosched() // on one core, lets the client's flusher send the request now
		return nc.PublishRequest(wire.APIConsumerNext(r.Stream, c.name), sub.Subject, fmt.Appendf(nil, `{"batch":%d,"no_wait":true}`, batchSize))
	}
	err = requestBatch()
	for more := true; more && err == nil; flush() {
		if more, err = c.receiveBatch(ctx, sub, target, batchSize, timeout); more {
			err = requestBatch() // the server reads the next batch while flush processes this one
		}
	}
	return err
}

// receiveBatch delivers the messages of one pull request, and reports whether to pull again.
func (c *consumer) receiveBatch(ctx context.Context, sub *nats.Subscription, target uint64, size int, timeout time.Duration) (more bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for received := range size {
		msg, err := sub.NextMsgWithContext(ctx)
		if err != nil {
			return false, fmt.Errorf("pull from stream %s: %w", c.Stream, err)
		}
		switch server.StatusOf(msg) {
		case "": // a stored message, not a status
			if err := c.deliver(msg); err != nil {
				return false, err
			}
		case "404", "408": // no more messages for now
			return received > 0 && c.streamSeq < target, nil // streamSeq is that of the last delivered message
		default:
			return false, statusError(msg)
		}
	}
	return true, nil
}
