package registry

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime"
	"muster/runtime/link"
	"muster/runtime/natstest"
	"muster/wire"
)

func TestMain(m *testing.M) { os.Exit(natstest.Main(m)) }

// withTimers returns a registry beside a function "count" that has n timers.
func withTimers(t testing.TB, n int) *registry {
	bus, err := runtime.Connect(runtime.Options{Log: slog.New(slog.DiscardHandler), Replicas: 1, Dial: link.URL(natstest.StartOne(t).URL())})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		_ = bus.Close(ctx) // no writes are pending
	})
	js := bus.Account().Link().JS
	if _, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "muster_fn_count"}); err != nil {
		t.Fatal(err)
	}
	for i := range n {
		due := time.Now().Add(rand.N(time.Hour)).Format(time.RFC3339Nano)
		if _, err := js.Publish(t.Context(), fmt.Sprintf("$KV.muster_fn_count._timer.k%d.t", i), fmt.Appendf(nil, `{"id":"%d","due":%q,"op":"add","body":{}}`, i, due)); err != nil {
			t.Fatal(err)
		}
	}
	return &registry{bus: bus}
}

func TestScanTimers_EndsAtTheLastRevisionOrBeforeTheDeadline(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		r := withTimers(t, 3*pullAfter)
		for _, c := range []struct {
			last     uint64
			timeout  time.Duration
			complete bool
		}{{pullAfter / 2, time.Minute, true}, {2 * pullAfter, time.Minute, true}, {3 * pullAfter, time.Second, false}} {
			ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
			var visits uint64
			complete, err := r.scanTimers(ctx, "muster_fn_count", "*", c.last, func(wire.Revision) { visits++; time.Sleep(10 * time.Millisecond) })
			if err != nil || ctx.Err() != nil || complete != c.complete || (visits == c.last) != c.complete {
				t.Errorf("%+v: %d visits, complete is %t, %v", c, visits, complete, err)
			}
			cancel()
		}
	})
}

// BenchmarkTimers finds the soonest of 100,000 timers. The allocations include those of the server.
func BenchmarkTimers(b *testing.B) {
	const timers = 100_000
	r := withTimers(b, timers)
	for b.Loop() {
		reply, err := r.waitingTimers(b.Context(), &runtime.Request[wire.FunctionTimersQuery]{IDs: []string{"count"}})
		if list, _ := reply.(wire.FunctionTimers); err != nil || list.Waiting != timers {
			b.Fatalf("%d timers, %v", list.Waiting, err)
		}
	}
}
