package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/ctxtime"
	"muster/internal/flow"
	"muster/internal/testing/slownet"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// readerFixture is a bucket on a server that drops silent clients as muster server does.
type readerFixture struct {
	t      *testing.T
	url    string
	nc     *nats.Conn
	js     jetstream.JetStream
	stream jetstream.Stream
}

// forBothPaths runs a test with a free consumer and without one.
func forBothPaths(t *testing.T, test func(readerFixture)) {
	for name, taken := range map[string]bool{"consumer": false, "no consumer": true} {
		t.Run(name, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				url := natstest.StartOne(t, natstest.With(func(o *server.Options) { o.PingInterval, o.MaxPingsOut = 2*time.Second, 2 })).URL()
				nc := natstest.Connect(t, url)
				js := must(jetstream.New(nc))
				stream := must(js.CreateStream(t.Context(), jetstream.StreamConfig{Name: bucket, Subjects: []string{"k.*"}, MaxMsgsPerSubject: 8, MaxConsumers: 1}))
				if taken {
					must(stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "other"}))
				}
				test(readerFixture{t, url, nc, js, stream})
			})
		})
	}
}

func (f readerFixture) put(key string, size int) uint64 {
	data := make([]byte, size)
	must(rand.Read(data))
	return must(f.js.PublishMsg(f.t.Context(), &nats.Msg{Subject: "k." + key, Data: data, Header: nats.Header{"Key": {key}}})).Sequence
}

func (f readerFixture) connectSlowly(mbits float64) (*nats.Conn, *slownet.Relay) {
	relay := slownet.Start(f.t, strings.TrimPrefix(f.url, "nats://"), mbits)
	return natstest.Connect(f.t, relay.Addr, flow.Metered), relay
}

func (f readerFixture) read(nc *nats.Conn, visit func(*message)) {
	ctx, cancel := context.WithTimeout(f.t.Context(), 10*time.Minute)
	defer cancel()
	js := must(jetstream.New(nc))
	r := streamReader{js: js, stream: must(js.Stream(ctx, bucket)), visit: func(m *message, _ nats.Header) error { visit(m); return nil }}
	if err := r.run(ctx); err != nil {
		f.t.Fatal(err)
	}
}

func TestStreamReader_SlowLink(t *testing.T) {
	tier.Slow(t)
	for _, rates := range [][2]float64{{2, 2}, {0.5, 0.5}, {100, 2}} {
		t.Run(fmt.Sprint(rates), func(t *testing.T) {
			forBothPaths(t, func(f readerFixture) {
				for i := range 24 {
					f.put(fmt.Sprint("chunk", i), wire.FileChunk)
					for range 10 {
						f.put(fmt.Sprint("record", i), 1000)
					}
				}
				state := must(f.stream.Info(f.t.Context())).State
				nc, relay := f.connectSlowly(rates[0])
				var count, last uint64
				f.read(nc, func(m *message) {
					if count++; count == state.Msgs/3 {
						relay.SetRate(rates[1])
					}
					stored := must(f.stream.GetMsg(f.t.Context(), m.Seq))
					if m.Seq <= last || !bytes.Equal(m.Data, stored.Data) || !m.Time.Equal(stored.Time) || must(decodeHeader(m.Header)).Get("Key") != stored.Subject[2:] {
						f.t.Errorf("message %d, read after %d, differs from the stored one", m.Seq, last)
					}
					last = m.Seq
				})
				if carried := uint64(relay.Down.Bytes.Load()); count != state.Msgs || nc.Stats().Reconnects > 0 || carried > 2*state.Bytes {
					f.t.Errorf("%d of %d messages, %d reconnects, %d bytes for %d", count, state.Msgs, nc.Stats().Reconnects, carried, state.Bytes)
				}
			})
		})
	}
}

// A key loses its unread history, and the bucket is never quiet for a round trip.
func TestStreamReader_CatchesUpWithWriters(t *testing.T) {
	forBothPaths(t, func(f readerFixture) {
		for i := range 200 {
			f.put(fmt.Sprint(i), 1000)
		}
		acknowledged := f.put("evicted", 10)
		ctx, stop := context.WithCancel(f.t.Context())
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stop()
		writer.Go(func() {
			for i := 0; ctxtime.Sleep(ctx, 100*time.Millisecond); i++ {
				f.put(fmt.Sprint("busy", i%10), 10)
			}
		})
		nc, _ := f.connectSlowly(2)
		seen := map[string]uint64{}
		f.read(nc, func(m *message) {
			if seen[m.Subject] = m.Seq; m.Seq == 1 {
				for range 8 {
					f.put("evicted", 10)
				}
			}
		})
		if seen["k.evicted"] <= acknowledged || len(seen) < 201 {
			f.t.Errorf("%d keys; the evicted one at %d, want more than %d", len(seen), seen["k.evicted"], acknowledged)
		}
	})
}
