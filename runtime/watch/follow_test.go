package watch

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/link"
	"muster/runtime/natstest"
	"muster/wire"
)

const limit = 30 * time.Second

// After a lost message Follow rereads the key immediately, without reporting an outage.
func TestFollow_RereadsAfterALostMessageWithoutAnError(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := link.New(slog.New(slog.DiscardHandler), func(bool) {})
		if err := l.Dial(t.Name(), link.URL(natstest.Start(t).URL())); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close(context.Background()) })
		stream := jetstream.StreamConfig{Name: wire.BucketStream("b"), Subjects: []string{wire.BucketSubjects("b")}, MaxMsgsPerSubject: 1}
		natstest.Eventually(t, limit, "the bucket exists", func() bool {
			_, err := l.JS.CreateOrUpdateStream(t.Context(), stream)
			return err == nil
		})
		ctx, stop := context.WithCancel(t.Context())
		observations, ended := make(chan Observation, 16), make(chan struct{})
		go func() {
			defer close(ended)
			Follow(ctx, l, "b", "k", func(s Observation) { observations <- s })
		}()
		t.Cleanup(func() { stop(); <-ended })
		seen := func(revision uint64) {
			t.Helper()
			select {
			case s := <-observations:
				if s.Blind != nil || s.Revision.Revision != revision {
					t.Errorf("got revision %d, error %v", s.Revision.Revision, s.Blind)
				}
			case <-time.After(limit):
				t.Fatalf("revision %d was not delivered", revision)
			}
		}
		put := func() {
			t.Helper()
			if err := l.Put(t.Context(), "b", "k", []byte("v"), 0); err != nil {
				t.Fatal(err)
			}
		}
		seen(0)
		put()
		seen(1)
		s, err := l.JS.Stream(t.Context(), stream.Name)
		if err != nil {
			t.Fatal(err)
		}
		first := ""
		for c := range s.ListConsumers(t.Context()).Info() {
			first = c.Name
			// The server reports more deliveries than have arrived.
			if err := l.NC.PublishMsg(&nats.Msg{Subject: c.Config.DeliverSubject, Header: nats.Header{
				"Status": {"100"}, wire.HeaderLastConsumer: {"7"}, wire.HeaderLastStream: {"7"},
			}}); err != nil {
				t.Fatal(err)
			}
		}
		natstest.Eventually(t, limit, "the consumer is replaced", func() bool {
			for c := range s.ListConsumers(t.Context()).Info() {
				if c.Name != first {
					return true
				}
			}
			return false
		})
		put()
		seen(2)
	})
}
