package scan

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/wire"
)

const (
	// pullBytes bounds what one Pull puts in front of the connection's other messages.
	pullBytes = 4 << 20
	// consumerLifetime is how long an unused consumer exists. Deleting it would need the permission to
	// delete the consumers of every stream.
	consumerLifetime = 2 * time.Second
)

// Pull passes the first matching messages after a sequence to visit, in order and without gaps, until
// visit returns false. It reads them through a temporary consumer, which is much faster than [Read]
// and needs a unique name. The Key of each message is its whole subject.
//
// The consumer may run on a lagging follower, and one call reads a limited amount. Success therefore
// never means that the stream has no further message, even if there was none to visit.
func Pull(ctx context.Context, js jetstream.JetStream, stream, name, filter string, after uint64, visit func(wire.Revision) bool) error {
	nc := js.Conn()
	sub, err := nc.SubscribeSync(nc.NewInbox())
	if err != nil {
		return fmt.Errorf("subscribe to stream %s: %w", stream, err)
	}
	defer sub.Unsubscribe() //nolint:errcheck // fails only if the connection is closed
	if _, err := js.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{
		Name: name, FilterSubject: filter, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: after + 1,
		AckPolicy: jetstream.AckNonePolicy, InactiveThreshold: consumerLifetime, MemoryStorage: true, Replicas: 1,
	}); err != nil {
		return fmt.Errorf("create consumer on stream %s: %w", stream, err)
	}
	pull := func() (*nats.Msg, error) {
		request := fmt.Appendf(nil, `{"batch":%[1]d,"max_bytes":%[1]d,"no_wait":true}`, pullBytes)
		if err := nc.PublishRequest(wire.APIConsumerNext(stream, name), sub.Subject, request); err != nil {
			return nil, err
		}
		return sub.NextMsgWithContext(ctx)
	}
	m, err := pull()
	// In a cluster, the reply to the creation can overtake the consumer's subscription.
	for errors.Is(err, nats.ErrNoResponders) && ctxtime.Sleep(ctx, 5*time.Millisecond) {
		m, err = pull()
	}
	// The server ends a pull with a status, which has no reply subject, unless the messages fill it exactly.
	for delivered, size := uint64(1), 0; err == nil && m.Reply != ""; delivered++ {
		meta, invalid := m.Metadata()
		if invalid != nil || meta.Sequence.Consumer != delivered {
			return fmt.Errorf("pull from stream %s: message %d was lost", stream, delivered)
		}
		r := wire.Revision{Key: m.Subject, Revision: meta.Sequence.Stream, Value: m.Data, Header: m.Header, Time: meta.Timestamp}
		r.Marker, r.Purge = wire.MarkerOf(m.Header)
		if size += m.Size(); !visit(r) || size >= pullBytes {
			return nil
		}
		m, err = sub.NextMsgWithContext(ctx)
	}
	if err != nil {
		return fmt.Errorf("pull from stream %s: %w", stream, err)
	}
	return nil
}
