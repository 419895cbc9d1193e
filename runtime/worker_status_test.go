package runtime_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// A worker receives a manually written record even if it has a Status header.
func TestStatusHeaderOfARecord_ReachesTheWorker(t *testing.T) {
	for _, status := range []string{"100", "503", "fine"} {
		t.Run(status, func(t *testing.T) {
			natstest.FakeTime(t, func(t *testing.T) {
				l := newProxiedBus(t, natstest.Start(t).URL(), 1)
				ctx, stop := context.WithCancel(t.Context())
				var panics atomic.Uint64
				seen, ended := make(chan string, 16), make(chan struct{})
				go func() {
					defer close(ended)
					l.bus.Work(ctx, runtime.Worker{
						Bucket: testBucket, Durable: "worker",
						Step: func(_ context.Context, key string, a runtime.Attempt) runtime.Progress {
							seen <- fmt.Sprint(key, a.Revision)
							return runtime.Progress{}
						},
					}, &panics)
				}()
				t.Cleanup(func() { stop(); <-ended })
				s := newStore(l.log)
				sees := func(want string) {
					t.Helper()
					select {
					case got := <-seen:
						if got != want {
							t.Errorf("the worker got %s, want %s", got, want)
						}
					case <-time.After(limit):
						t.Fatalf("the worker did not get %s", want)
					}
				}
				sees(fmt.Sprint("a", update(t, s, "a", store.Origin{}, set("a", 1)).Revision))
				if _, err := l.operator.RequestMsg(&nats.Msg{
					Subject: wire.KeySubject(testBucket.Name, "k"), Header: nats.Header{"Status": {status}},
				}, limit); err != nil {
					t.Fatal(err)
				}
				sees("k2")
			})
		})
	}
}
