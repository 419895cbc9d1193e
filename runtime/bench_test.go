package runtime_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"muster/runtime"
	"muster/runtime/natstest"
	"muster/runtime/store"
	"muster/wire"
)

// These benchmarks measure the store without a service, and a service without a store, on one
// in-process server. Compare the results as ratios.
//
//	go test -run '^$' -bench . -cpu 2 ./runtime

const benchCallers = 64

func benchStore(b *testing.B) *store.Store[tally] {
	b.Helper()
	node := natstest.Start(b)
	s := newStore(bucketOf(b, connect(b, node.URL(), 1), testBucket))
	b.SetParallelism(benchCallers)
	b.ReportAllocs()
	return s
}

// All callers change one key, so their changes share writes.
func BenchmarkUpdateHot(b *testing.B) {
	s := benchStore(b)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := s.Update(b.Context(), "hot", store.Origin{}, add("a")); err != nil {
				b.Error(err)
				return
			}
		}
	})
}

// Each caller changes its own key, so each change is one write.
func BenchmarkUpdateOwn(b *testing.B) {
	s := benchStore(b)
	var callers atomic.Int64
	b.RunParallel(func(pb *testing.PB) {
		key := fmt.Sprint("own", callers.Add(1))
		for pb.Next() {
			if _, err := s.Update(b.Context(), key, store.Origin{}, add("a")); err != nil {
				b.Error(err)
				return
			}
		}
	})
}

// Each caller changes its own key with a request id, so each write includes an idempotency record.
func BenchmarkUpdateOwnWithID(b *testing.B) {
	s := benchStore(b)
	var callers atomic.Int64
	b.RunParallel(func(pb *testing.PB) {
		key := fmt.Sprint("own", callers.Add(1))
		for i := 0; pb.Next(); i++ {
			if _, err := s.Update(b.Context(), key, request(key, fmt.Sprint("id", i), "body"), add("a")); err != nil {
				b.Error(err)
				return
			}
		}
	})
}

// All callers read one key.
func BenchmarkView(b *testing.B) {
	s := benchStore(b)
	update(b, s, "hot", store.Origin{}, add("a"))
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := s.View(b.Context(), "hot"); err != nil {
				b.Error(err)
				return
			}
		}
	})
}

// Each caller reads its own key.
func BenchmarkViewOwn(b *testing.B) {
	s := benchStore(b)
	var callers atomic.Int64
	b.RunParallel(func(pb *testing.PB) {
		key := fmt.Sprint("own", callers.Add(1))
		if _, err := s.Update(b.Context(), key, store.Origin{}, add("a")); err != nil {
			b.Error(err)
			return
		}
		for pb.Next() {
			if _, err := s.View(b.Context(), key); err != nil {
				b.Error(err)
				return
			}
		}
	})
}

// Each caller reads its own key while another key is written, whose history is either short or full.
func BenchmarkViewBesideAWriter(b *testing.B) {
	for _, revisions := range []int{1, 300} {
		b.Run(fmt.Sprint(revisions, " revisions"), func(b *testing.B) {
			s := benchStore(b)
			for range revisions {
				update(b, s, "written", store.Origin{}, add("a"))
			}
			ctx, cancel := context.WithCancel(b.Context())
			var writer sync.WaitGroup
			writes := 0
			writer.Go(func() {
				for ctx.Err() == nil {
					if _, err := s.Update(b.Context(), "written", store.Origin{}, add("a")); err != nil {
						b.Error(err)
						return
					}
					writes++
				}
			})
			var callers atomic.Int64
			b.RunParallel(func(pb *testing.PB) {
				key := fmt.Sprint("own", callers.Add(1))
				if _, err := s.Update(b.Context(), key, store.Origin{}, add("a")); err != nil {
					b.Error(err)
					return
				}
				for pb.Next() {
					if _, err := s.View(b.Context(), key); err != nil {
						b.Error(err)
						return
					}
				}
			})
			cancel()
			writer.Wait()
			b.ReportMetric(float64(writes)/b.Elapsed().Seconds(), "writes/s")
		})
	}
}

// All callers call an op that is not hot, and whose handler returns immediately.
func BenchmarkServe(b *testing.B) {
	node := natstest.Start(b)
	bus := connect(b, node.URL(), 1)
	op := runtime.NewOp[wire.Register, struct{}](runtime.Op{Name: "take"}, func(context.Context, *runtime.Request[wire.Register]) (any, error) {
		return struct{}{}, nil
	})
	service, err := bus.Serve(b.Context(), runtime.Function{Name: "own", Version: "1.0.0", Ops: []runtime.Op{op}}, prometheus.NewRegistry())
	if err != nil {
		b.Fatal(err)
	}
	defer func() {
		if err := bus.Stop(context.Background(), service); err != nil {
			b.Error(err)
		}
	}()
	nc := natstest.Connect(b, node.URL())
	body := []byte(`{"address":"192.0.2.1:80"}`)
	b.SetParallelism(benchCallers)
	b.ReportAllocs()
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := nc.Request(wire.Subject("own", "take"), body, 30*time.Second); err != nil {
				b.Error(err)
				return
			}
		}
	})
}
