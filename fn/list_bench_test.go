package fn_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/micro"

	"muster/internal/parallel"
	"muster/runtime/natstest"
)

// BenchmarkList reads pages at random places of a bucket that an older release has filled. It reports how
// long the first replica takes until it can list, the first page of a later replica, and the median page
// without and with 64 writers. It fails if a declare.set fails meanwhile. Run it with -benchtime 1x.
func BenchmarkList(b *testing.B) {
	for _, servers := range []int{1, 3} {
		for _, keys := range []int{1000, 100_000, 1_000_000} {
			b.Run(fmt.Sprintf("servers=%d/keys=%d", servers, keys), func(b *testing.B) { benchmarkList(newBenchStore(b, servers), keys) })
		}
	}
}

func benchmarkList(s benchStore, keys int) {
	b := s.b
	_, err := s.nc.Request("muster.registry.report.count", []byte(reserveQuota), waitTimeout)
	s.must(err)
	// The padding stands for the headers of a real revision.
	s.must(storeRecords(b.Context(), s.js, "count", 0, keys, `{"value":1}`+strings.Repeat(" ", 250)))
	natstest.Eventually(b, 10*time.Minute, "the records are events", func() bool { return s.info("MUSTER_FN_count").State.LastSeq >= uint64(keys) })

	stopDeclaring := s.keepCalling(1, func(n int) error {
		time.Sleep(50 * time.Millisecond)
		reply, err := s.nc.Request("muster.declare.set.h1.agent", fmt.Appendf(nil, `{"state":%q}`, []string{"up", "paused"}[n%2]), 5*time.Second)
		if err == nil && reply.Header.Get(micro.ErrorHeader) != "" {
			return fmt.Errorf("declare.set at %s: %s", time.Now().Format(time.TimeOnly), reply.Data)
		}
		return err
	})
	defer stopDeclaring()

	began := time.Now()
	stop := s.startCounter("count")
	natstest.Eventually(b, 20*time.Minute, "the function lists its keys", func() bool {
		_, _, err := listPage(s.nc, "count", "", 1)
		if err != nil {
			time.Sleep(10 * time.Second) // a waiting request reads the same revisions as the index
		}
		return err == nil
	})
	b.ReportMetric(time.Since(began).Seconds(), "s-to-index")
	time.Sleep(10 * time.Second) // the index takes in the last keys
	stop()
	s.startCounter("count")

	var place int
	reportMedian := func(unit string, pages, limit int) {
		var times []time.Duration
		for range pages {
			place++
			began := time.Now()
			_, _, err := listPage(s.nc, "count", scatteredKey(place), limit)
			s.must(err)
			times = append(times, time.Since(began))
			time.Sleep(100 * time.Millisecond)
		}
		slices.Sort(times)
		b.Log(unit, times[pages/2]) // a benchmark that fails prints no metrics
		b.ReportMetric(times[pages/2].Seconds()*1000, unit)
	}
	reportMedian("ms/first-10", 1, 10)
	reportMedian("ms/10", 31, 10)
	reportMedian("ms/100", 11, 100)

	stopWriting := s.keepCalling(64, func(n int) error { return s.add("count", scatteredKey(n%keys)) })
	defer stopWriting()
	began = time.Now()
	reportMedian("ms/busy-10", 31, 10)

	s.startCounter("count")
	s.startCounter("count")
	reportMedian("ms/busy-10-of-3-replicas", 21, 10)
	b.ReportMetric(float64(stopWriting())/time.Since(began).Seconds(), "changes/s")
}

// keepCalling repeats call, which must not fail, until stop is called. That returns the number of calls.
func (s benchStore) keepCalling(callers int, call func(n int) error) (stop func() int64) {
	ctx, cancel := context.WithCancel(s.b.Context())
	var calls atomic.Int64
	var running sync.WaitGroup
	running.Go(func() {
		err := parallel.ForEach(callers, callers, func(int) (err error) {
			for ctx.Err() == nil && err == nil {
				err = call(int(calls.Add(1)))
			}
			return err
		})
		if err != nil {
			s.b.Error(err)
		}
	})

	return func() int64 {
		cancel()
		running.Wait()
		return calls.Load()
	}
}
