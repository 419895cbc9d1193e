package runtime_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"muster/runtime/natstest"
	"muster/wire"
)

// consumerAssumptions cover the behavior that [runtime.Bus.Follow] and the store's cached reads
// rely on.
var consumerAssumptions = map[string]assumption{
	"NewConsumerOfAnAbsentKeyHasNothingPending": nothingPending,
	"NewConsumerDeliversTheLatestRevision":      deliversLatest,
	"ConsumerDeliversWithoutGaps":               withoutGaps,
	"HeartbeatHasAStatus":                       heartbeat,
	"ConsumerExpiresWithoutASubscriber":         consumerExpires,
}

// push creates a push consumer configured like Muster's and subscribes to its messages.
func (r *rawBucket) push(t *testing.T, change func(*jetstream.ConsumerConfig)) (*jetstream.ConsumerInfo, *nats.Subscription) {
	t.Helper()
	inbox := r.nc.NewInbox()
	sub, err := r.nc.SubscribeSync(inbox)
	if err != nil {
		t.Fatal(err)
	}
	config := jetstream.ConsumerConfig{
		Name: "assume-" + nuid.Next(), DeliverSubject: inbox,
		DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, AckPolicy: jetstream.AckNonePolicy,
		IdleHeartbeat: time.Second, InactiveThreshold: 10 * time.Second, MemoryStorage: true, Replicas: 1,
	}
	change(&config)
	c, err := r.js.CreatePushConsumer(within(t), r.stream.CachedInfo().Config.Name, config)
	if err != nil {
		t.Fatal(err)
	}
	return c.CachedInfo(), sub
}

// next returns the next message that is not a heartbeat.
func next(t *testing.T, sub *nats.Subscription) *nats.Msg {
	t.Helper()
	for {
		m, err := sub.NextMsgWithContext(within(t))
		if err != nil {
			t.Fatal(err)
		}
		if m.Header.Get("Status") == "" {
			return m
		}
	}
}

func nothingPending(t *testing.T, r *rawBucket, key string) {
	info, _ := r.push(t, func(c *jetstream.ConsumerConfig) { c.FilterSubject = r.subject(key) })
	if info.NumPending != 0 || info.Delivered.Consumer != 0 {
		t.Errorf("pending %d, delivered %d", info.NumPending, info.Delivered.Consumer)
	}
}

func deliversLatest(t *testing.T, r *rawBucket, key string) {
	r.mustPublish(t, key, "1")
	seq := r.mustPublish(t, key, "2")
	for range 20 { // on a cluster, a consumer may start slightly behind, and may first report nothing pending
		_, sub := r.push(t, func(c *jetstream.ConsumerConfig) { c.FilterSubject = r.subject(key) })
		for {
			m := next(t, sub)
			meta, err := m.Metadata()
			if err != nil || meta.Sequence.Stream > seq {
				t.Fatalf("delivered %s, %+v, %v; the latest revision is %d", m.Data, meta, err, seq)
			}
			if meta.Sequence.Stream == seq {
				break
			}
		}
		if err := sub.Unsubscribe(); err != nil {
			t.Fatal(err)
		}
	}
}

// A consumer that starts at a sequence delivers every later revision of every key, in order and
// with consecutive consumer sequences. With HeadersOnly it omits the data.
func withoutGaps(t *testing.T, r *rawBucket, key string) {
	begin, err := r.stream.Info(within(t))
	if err != nil {
		t.Fatal(err)
	}
	_, sub := r.push(t, func(c *jetstream.ConsumerConfig) {
		c.DeliverPolicy, c.OptStartSeq, c.HeadersOnly = jetstream.DeliverByStartSequencePolicy, begin.State.LastSeq+1, true
	})
	last := uint64(0)
	for range 100 {
		last = r.mustPublish(t, key, "value", "X-Test", "1")
	}
	before := begin.State.LastSeq
	for count := uint64(1); before < last; count++ {
		m := next(t, sub)
		meta, err := m.Metadata()
		if err != nil {
			t.Fatal(err)
		}
		if meta.Sequence.Consumer != count || meta.Sequence.Stream <= before {
			t.Fatalf("delivery %d is number %d, sequence %d after %d", count, meta.Sequence.Consumer, meta.Sequence.Stream, before)
		}
		if m.Subject == r.subject(key) && (len(m.Data) != 0 || m.Header.Get("X-Test") != "1") {
			t.Fatalf("delivered %q with headers %v", m.Data, m.Header)
		}
		before = meta.Sequence.Stream
	}
}

func heartbeat(t *testing.T, r *rawBucket, key string) {
	_, sub := r.push(t, func(c *jetstream.ConsumerConfig) { c.FilterSubject = r.subject(key) })
	m, err := sub.NextMsgWithContext(within(t))
	if err != nil || m.Header.Get("Status") != "100" || len(m.Data) != 0 {
		t.Errorf("got %v, %v", m, err)
	}
}

func consumerExpires(t *testing.T, r *rawBucket, key string) {
	info, sub := r.push(t, func(c *jetstream.ConsumerConfig) {
		c.FilterSubject, c.InactiveThreshold = r.subject(key), time.Second
	})
	if err := sub.Unsubscribe(); err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, limit, "the consumer is gone", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // on a cluster, no server may reply during the deletion
		defer cancel()
		_, err := r.stream.Consumer(ctx, info.Name)
		return errors.Is(err, jetstream.ErrConsumerNotFound)
	})
}

// Deleting a stream deletes its consumers without notifying their subscribers.
func TestAssumeDeletedStreamIsSilent(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := newRawBucket(t, natstest.Start(t).URL(), 1)
		r.mustPublish(t, "key", "1")
		info, sub := r.push(t, func(c *jetstream.ConsumerConfig) { c.FilterSubject = r.subject("key") })
		next(t, sub)
		config := r.stream.CachedInfo().Config
		if err := r.js.DeleteStream(within(t), config.Name); err != nil {
			t.Fatal(err)
		}
		if _, err := r.js.CreateStream(within(t), config); err != nil {
			t.Fatal(err)
		}
		if seq := r.mustPublish(t, "key", "2"); seq != 1 {
			t.Errorf("the new stream begins at %d", seq)
		}
		if _, err := r.js.PushConsumer(within(t), config.Name, info.Name); !errors.Is(err, jetstream.ErrConsumerNotFound) {
			t.Errorf("the old consumer: %v", err)
		}
		if m, err := sub.NextMsg(2500 * time.Millisecond); err == nil {
			t.Errorf("the subscriber got %v, want no notification", m.Header)
		}
		if s, err := r.js.Stream(within(t), wire.BucketStream(testBucket.Name)); err != nil || !s.CachedInfo().Created.After(r.stream.CachedInfo().Created) {
			t.Errorf("the creation time does not distinguish the new stream from the old: %v", err)
		}
	})
}
