package queue

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime/link"
	"muster/runtime/natstest"
	"muster/wire"
)

const limit = 30 * time.Second

// startPuller creates a durable consumer on an empty stream and pulls from it until the test ends.
func startPuller(t *testing.T, url string, c jetstream.ConsumerConfig) *Durable {
	t.Helper()
	var durable atomic.Pointer[Durable]
	l := link.New(slog.New(slog.DiscardHandler), func(bool) {
		if d := durable.Load(); d != nil {
			d.Poll()
		}
	})
	if err := l.Dial(t.Name(), link.URL(url)); err != nil {
		t.Fatal(err)
	}
	natstest.Eventually(t, limit, "the stream exists", func() bool {
		_, err := l.JS.CreateOrUpdateStream(t.Context(), jetstream.StreamConfig{Name: "work", Subjects: []string{"work.>"}})
		return err == nil
	})
	c.Durable, c.FilterSubject = "workers", "work.>"
	d := NewDurable(l, &fakeSource{}, "work", c)
	durable.Store(d)
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	p := NewPuller(l, d, 10, func(*Message) {})
	all.Go(func() { p.Run(ctx) })
	all.Go(func() { d.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		all.Wait()
		_ = l.Close(context.Background())
	})
	return d
}

// An operator may have configured the consumer so that it rejects a puller's requests. The retries
// must not overload the server.
func TestPuller_RetriesRejectedPullsOnceASecond(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		asked := atomic.Int32{}
		_, err := natstest.Connect(t, url).Subscribe(wire.APIConsumerNext("work", "workers"), func(*nats.Msg) { asked.Add(1) })
		if err != nil {
			t.Fatal(err)
		}
		startPuller(t, url, jetstream.ConsumerConfig{MaxRequestBatch: 1})
		natstest.Eventually(t, limit, "the puller has sent a request", func() bool { return asked.Load() > 0 })
		time.Sleep(1500 * time.Millisecond) // startup may wake the puller more than once
		before := asked.Load()
		time.Sleep(10 * time.Second)
		if n := asked.Load() - before; n != 10 {
			t.Errorf("%d pull requests in 10 s", n)
		}
	})
}

// A server keeps the pull requests of a lost connection if the client reconnects soon.
func TestPuller_RequestsOnlyFreeSlotsAfterReconnect(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		url := natstest.Start(t).URL()
		line := natstest.StartProxy(t, url)
		d := startPuller(t, line.URL(), jetstream.ConsumerConfig{})
		js, err := jetstream.New(natstest.Connect(t, url))
		if err != nil {
			t.Fatal(err)
		}
		waits := func(n int) func() bool {
			return func() bool {
				c, err := js.Consumer(t.Context(), "work", "workers")
				return err == nil && c.CachedInfo().NumWaiting == n
			}
		}
		natstest.Eventually(t, limit, "the puller sends a request", waits(1))
		natstest.Eventually(t, limit, "the first connection is counted", func() bool { return d.link.Changes.Load() > 0 })
		for range 3 {
			changes := d.link.Changes.Load()
			line.Cut()
			line.Heal()
			natstest.Eventually(t, limit, "the consumer is polled on the new connection", func() bool { return d.state.Load().connection == changes+2 })
		}
		<-time.After(pullExpires / 4) // surplus requests would remain indefinitely
		natstest.Eventually(t, pullExpires, "one request waits", waits(1))
	})
}

// pollSpy is a Source that calls onPoll whenever the consumer is polled.
type pollSpy struct {
	fakeSource
	onPoll func()
}

func (c *pollSpy) Usable() error { c.onPoll(); return nil }

// A poll that is interrupted by shutdown gets no reply, which is not worth a log message.
func TestDurable_CanceledPollLogsNothing(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		var log strings.Builder
		l := link.New(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})), func(bool) {})
		if err := l.Dial(t.Name(), link.URL(natstest.Start(t).URL())); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		d := NewDurable(l, &pollSpy{onPoll: stop}, "work", jetstream.ConsumerConfig{Durable: "workers"})
		d.state.Store(&durableState{})
		d.Run(ctx)
		if err := l.Close(t.Context()); err != nil {
			t.Error(err)
		}
		if log.Len() > 0 {
			t.Errorf("logged %q", log.String())
		}
	})
}
