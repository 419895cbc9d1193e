package registry

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/runtime"
	"muster/runtime/link"
	"muster/runtime/natstest"
	"muster/wire"
)

// BenchmarkTimers finds the soonest of 100,000 timers. The allocations include those of the server.
func BenchmarkTimers(b *testing.B) {
	const timers = 100_000
	bus, err := runtime.Connect(runtime.Options{Log: slog.New(slog.DiscardHandler), Replicas: 1, Dial: link.URL(natstest.StartOne(b).URL())})
	if err != nil {
		b.Fatal(err)
	}
	defer bus.Close(b.Context()) //nolint:errcheck // no writes are pending
	js := bus.Account().Link().JS
	if _, err := js.CreateKeyValue(b.Context(), jetstream.KeyValueConfig{Bucket: "muster_fn_count"}); err != nil {
		b.Fatal(err)
	}
	for i := range timers {
		due := time.Now().Add(rand.N(time.Hour)).Format(time.RFC3339Nano)
		if _, err := js.Publish(b.Context(), fmt.Sprintf("$KV.muster_fn_count._timer.k%d.t", i), fmt.Appendf(nil, `{"id":"%d","due":%q,"op":"add","body":{}}`, i, due)); err != nil {
			b.Fatal(err)
		}
	}
	r := &registry{bus: bus}
	for b.Loop() {
		reply, err := r.waitingTimers(b.Context(), &runtime.Request[wire.FunctionTimersQuery]{IDs: []string{"count"}})
		if list, _ := reply.(wire.FunctionTimers); err != nil || list.Waiting != timers {
			b.Fatalf("%d timers, %v", list.Waiting, err)
		}
	}
}
