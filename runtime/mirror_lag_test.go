package runtime_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

// The server sends the whole bucket faster than the mirror decodes it.
func TestMirrorOfALargeBucket(t *testing.T) {
	tier.Slow(t)
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		js := jetStream(t, l.operator)
		const keys = 20_000
		for i := range keys {
			if _, err := js.PublishAsync(wire.KeySubject(testBucket.Name, fmt.Sprintf("k%d", i)), []byte("v"), jetstream.WithStallWait(limit)); err != nil {
				t.Fatal(err)
			}
		}
		select {
		case <-js.PublishAsyncComplete():
		case <-time.After(limit):
			t.Fatal("the bucket is not filled")
		}
		var decoded atomic.Int64
		m := runtime.NewMirror(l.bus, testBucket, func(b []byte) (string, error) {
			if decoded.Add(1)%1000 == 0 {
				time.Sleep(20 * time.Millisecond)
			}
			return string(b), nil
		}, nil, nil)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { m.Run(ctx) })
		defer wg.Wait()
		defer cancel()
		natstest.Eventually(t, limit, "the mirror is up to date", func() bool { return !isStale(m) })
		if n := len(m.Groups()); n != keys {
			t.Errorf("the mirror has %d keys of %d", n, keys)
		}
	})
}

// A consumer on a lagging server still sends heartbeats, but their sequence reveals the lag.
func TestMirrorDetectsALaggingConsumer(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		l := newProxiedBus(t, natstest.Start(t).URL(), 1)
		m := newMirror(t, l, false)
		m.put(t, "key", "old")
		m.awaitValue(t, soon, "key", "old")
		js := jetStream(t, l.operator)
		stream, err := js.Stream(within(t), wire.BucketStream(testBucket.Name))
		if err != nil {
			t.Fatal(err)
		}
		var consumer *jetstream.ConsumerInfo
		for c := range stream.ListConsumers(within(t)).Info() {
			if strings.HasPrefix(c.Name, "mirror-") {
				consumer = c
			}
		}
		if consumer == nil {
			t.Fatal("the mirror has no consumer")
		}
		// With a new consumer the mirror would be verified again before the test can observe the lag.
		l.proxy.HoldToClient(func(b []byte) bool { return bytes.Contains(b, []byte("consumer_create_response")) })
		if err := stream.DeleteConsumer(within(t), consumer.Name); err != nil {
			t.Fatal(err)
		}
		behind := make(chan struct{})
		var wg sync.WaitGroup
		wg.Go(func() { // simulates a server that receives no new revisions
			heartbeat := &nats.Msg{Subject: consumer.Config.DeliverSubject, Header: nats.Header{
				"Status": {"100"}, wire.HeaderLastConsumer: {fmt.Sprint(consumer.Delivered.Consumer)}, wire.HeaderLastStream: {fmt.Sprint(consumer.Delivered.Stream)},
			}}
			for {
				if err := l.operator.PublishMsg(heartbeat); err != nil {
					t.Error(err)
				}
				select {
				case <-behind:
					return
				case <-time.After(100 * time.Millisecond):
				}
			}
		})
		m.put(t, "key", "new")
		changed := time.Now()
		var since time.Time
		natstest.Eventually(t, soon, "the mirror reports the lag", func() bool {
			var why error
			since, why = m.Stale(time.Now())
			return strings.Contains(fmt.Sprint(why), "lags behind")
		})
		if since.After(changed.Add(time.Second)) {
			t.Errorf("stale since %v after the change", since.Sub(changed))
		}
		l.proxy.HoldToClient(nil)
		close(behind)
		wg.Wait()
		m.awaitValue(t, soon, "key", "new")
		m.awaitFresh(t, soon)
	})
}
