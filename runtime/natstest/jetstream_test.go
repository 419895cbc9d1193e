package natstest

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"muster/internal/testing/tier"
)

func TestJetStream_disableAndEnable(t *testing.T) {
	FakeTime(t, func(t *testing.T) {
		n := Start(t)
		var disconnects atomic.Int32
		nc := Connect(t, n.URL(), nats.DisconnectErrHandler(func(*nats.Conn, error) { disconnects.Add(1) }))
		serveEcho(t, Connect(t, n.URL()), "echo")
		kv := ensureBucket(t, nc, "b", 1)
		js, err := jetstream.New(nc)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			put(t, kv, "k", "v")

			n.DisableJetStream()
			if _, err := nc.Request("$JS.API.INFO", nil, silenceTimeout); !errors.Is(err, nats.ErrTimeout) {
				t.Errorf("an API request without JetStream: %v", err)
			}
			if _, err := js.Publish(t.Context(), "$KV.b.k", nil, jetstream.WithRetryAttempts(0)); !errors.Is(err, jetstream.ErrNoStreamResponse) {
				t.Errorf("publishing without JetStream: %v", err)
			}
			expectEcho(t, nc, "echo")

			n.EnableJetStream()
			eventuallyHas(t, kv, "k", "v")
		}
		if disconnects.Load() != 0 {
			t.Errorf("the client was disconnected %d times", disconnects.Load())
		}

		n.DisableJetStream()
		n.Restart()
		Eventually(t, waitTimeout, "the client has reconnected", nc.IsConnected)
		eventuallyHas(t, kv, "k", "v")
	})
}

// This test is meant for the race detector: toggling JetStream under load must not cause a data
// race.
func TestJetStream_disableAndEnableUnderLoad(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	n := Start(t)
	kv := ensureBucket(t, Connect(t, n.URL()), "b", 1)
	var load sync.WaitGroup
	done := make(chan struct{})
	for range 4 {
		nc := Connect(t, n.URL())
		load.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				// Most requests fail, because JetStream is disabled half of the time.
				_, _ = nc.Request("$JS.API.STREAM.INFO.KV_b", nil, time.Millisecond)
				_, _ = nc.Request("$KV.b.k", []byte("load"), time.Millisecond)
			}
		})
	}
	for range 5 {
		n.DisableJetStream()
		n.EnableJetStream()
		eventuallyHas(t, kv, "k", "load")
	}
	close(done)
	load.Wait()
}

func TestJetStream_failures(t *testing.T) {
	FakeTime(t, func(t *testing.T) {
		n := Start(t, WithoutJetStream())
		for name, call := range map[string]func(){"disable": n.DisableJetStream, "enable": n.EnableJetStream} {
			if got := captureFatal(t, func(tb testing.TB) { n.t = tb; call() }); !strings.Contains(got, name+" JetStream") {
				t.Errorf("%s on a server without JetStream: %q", name, got)
			}
		}
		n.t = t
	})
}
