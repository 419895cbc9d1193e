package fn_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/prometheus/client_golang/prometheus"

	"muster/client"
	"muster/internal/custom"
	"muster/internal/dial"
	"muster/internal/fn/core"
	"muster/internal/fn/host"
	"muster/internal/parallel"
	"muster/internal/server/builtin"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

const defaultStore, megabyte = 10 << 30, 1e6

// benchStore is an unsynced server or cluster with the default storage of muster server, and all built-in functions.
type benchStore struct {
	b   *testing.B
	url string
	nc  *nats.Conn
	js  jetstream.JetStream
}

func newBenchStore(b *testing.B, servers int) benchStore {
	storage := natstest.With(func(o *server.Options) { o.JetStreamMaxStore = defaultStore })
	var url string
	if servers == 1 {
		url = natstest.StartOne(b, storage).URL()
	} else {
		url = natstest.StartCluster(b, servers, storage).URL()
	}

	s, log := benchStore{b: b, url: url, nc: natstest.Connect(b, url)}, slog.New(slog.DiscardHandler)
	bus, err := runtime.Connect(runtime.Options{Log: log, Replicas: servers, MaxFileStore: defaultStore, Dial: func(o ...nats.Option) (*nats.Conn, error) {
		return dial.Flags{NATS: url}.Dial(func(*nats.Options) string { return "" }, o...)
	}})
	s.must(err)
	s.js, err = jetstream.New(s.nc)
	s.must(err)
	fns, metrics := builtin.Serving(builtin.Process{Bus: bus, Log: log}, nil), prometheus.NewRegistry()
	var services []*runtime.Service
	for _, f := range fns {
		service, err := bus.Serve(context.Background(), f, metrics)
		s.must(err)
		services = append(services, service)
	}
	b.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		s.must(bus.Stop(ctx, services...))
		s.must(bus.Close(ctx))
	})
	natstest.Eventually(b, waitTimeout, "the built-in functions are ready", func() bool {
		for _, c := range bus.Checks(b.Context(), fns) {
			if !c.OK {
				return false
			}
		}
		return true
	})
	return s
}

func (s benchStore) must(err error) {
	if s.b.Helper(); err != nil {
		s.b.Fatal(err)
	}
}

// startCounter starts a replica, and waits until it is ready.
func (s benchStore) startCounter(name string) (stop func()) {
	ctx, cancel := context.WithCancel(s.b.Context())
	var out syncBuffer
	var running sync.WaitGroup
	running.Go(func() {
		config := host.Config{Flags: dial.Flags{NATS: s.url}, HTTP: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler), Out: &out}
		_ = host.Run(ctx, core.Of(newCounter(name, nil)), config) // it then does not become ready
	})
	s.b.Cleanup(running.Wait)
	natstest.Eventually(s.b, waitTimeout, name+" is ready", func() bool { return strings.Contains(out.String(), "ready") })

	return func() {
		cancel()
		running.Wait()
	}
}

func (s benchStore) add(function, key string) error {
	_, err := client.Call[counter](s.b.Context(), s.nc, function, "add", key, add{By: 1})
	return err
}

func (s benchStore) info(stream string) *jetstream.StreamInfo {
	found, err := s.js.Stream(s.b.Context(), stream)
	s.must(err)
	return found.CachedInfo()
}

// BenchmarkBusyKeys makes 600,000 changes to small records, with 64 callers that take the keys in turn.
// It reports the bucket's largest size, its size once trimming has ended, and its limit by then. Run it
// with -benchtime 1x.
func BenchmarkBusyKeys(b *testing.B) {
	const changes = 600_000
	for _, keys := range []int{64, 2000, 20_000} {
		b.Run(fmt.Sprint(keys), func(b *testing.B) {
			s, bucket := newBenchStore(b, 1), wire.BucketStream(custom.Bucket("count"))
			s.startCounter("count")
			var peak uint64
			for b.Loop() {
				for done := 0; done < changes; done += changes / 100 {
					s.must(parallel.ForEach(changes/100, 64, func(i int) error { return s.add("count", key((done+i)%keys)) }))
					peak = max(peak, s.info(bucket).State.Bytes)
				}
			}
			b.ReportMetric(float64(b.N)*changes/b.Elapsed().Seconds(), "changes/s")
			const quiet = 10 * time.Second
			ended, state := time.Now(), s.info(bucket).State
			for before := state.Bytes + 1; state.Bytes < before; state = s.info(bucket).State {
				before = state.Bytes
				time.Sleep(quiet)
			}
			b.ReportMetric(float64(peak)/megabyte, "peak-MB")
			b.ReportMetric(float64(state.Bytes)/megabyte, "MB")
			b.ReportMetric(float64(s.info(bucket).Config.MaxBytes)/megabyte, "reserved-MB")
			b.ReportMetric((time.Since(ended) - quiet).Seconds(), "s-to-trim")
			if events := s.info(custom.EventStream("count")).State.LastSeq; keys > 64 && events != uint64(b.N)*changes {
				b.Errorf("%d changes have become %d events", b.N*changes, events)
			}
		})
	}
}

// BenchmarkManyFunctions starts 200 functions in the default storage, and calls each. It reports how much
// of the storage is reserved, and the smallest quota. Run it with -benchtime 1x.
func BenchmarkManyFunctions(b *testing.B) {
	s, smallest := newBenchStore(b, 1), int64(defaultStore)
	for started := 0; b.Loop(); {
		for range 200 {
			name := fmt.Sprint("f", started)
			s.startCounter(name)
			s.must(s.add(name, "k"))
			started++
		}
	}
	for query := (wire.Page{}); ; {
		page, err := client.Registry(s.nc).List(b.Context(), query)
		s.must(err)
		for _, f := range page.Functions {
			if smallest = min(smallest, f.MaxBytes); len(f.Problems) > 0 {
				b.Errorf("%s: %s", f.Function, f.Problems)
			}
		}
		if query.After = page.Next; query.After == "" {
			break
		}
	}
	account, err := s.js.AccountInfo(b.Context())
	s.must(err)
	b.ReportMetric(100*float64(account.ReservedStore)/defaultStore, "%-reserved")
	b.ReportMetric(float64(smallest)/megabyte, "quota-MB")
}
