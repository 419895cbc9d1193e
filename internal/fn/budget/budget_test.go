package budget

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"muster/internal/fn/budget/fair"
	"muster/internal/fn/core"
	"muster/wire"
)

func TestReadMachine(t *testing.T) {
	for cgroup, want := range map[string]fair.Machine{
		"":                      {Memory: 8 << 30, Threads: math.MaxInt64},
		"0::/slice/unit":        {Memory: 1000, Threads: 50},
		"4:memory:/a/b\n0::/\n": {Memory: 2000, Threads: math.MaxInt64},
	} {
		root := fstest.MapFS{
			"proc/meminfo":                               {Data: []byte("MemTotal:        8388608 kB\nMemFree: 1 kB\n")},
			"proc/self/cgroup":                           {Data: []byte(cgroup)},
			"sys/fs/cgroup/slice/memory.max":             {Data: []byte("1000\n")},
			"sys/fs/cgroup/slice/unit/memory.max":        {Data: []byte("max\n")},
			"sys/fs/cgroup/slice/unit/pids.max":          {Data: []byte("50\n")},
			"sys/fs/cgroup/memory/memory.limit_in_bytes": {Data: []byte("2000\n")},
		}
		if got := readMachine(root); got != want {
			t.Errorf("%q gives %+v, want %+v", cgroup, got, want)
		}
	}
}

func TestFetches_OnTheSmallestMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const dead, healthy = "https://dead.example.org", "https://healthy.example.org"

		var hanging atomic.Int64
		fetcher := NewFetches(fair.LimitsOf(fair.Machine{}).Fetches).Wrap("f", func(ctx context.Context, _ string, r wire.Fetch) (wire.FetchResponse, error) {
			if r.URL == dead {
				hanging.Add(1)
				<-ctx.Done()
			}
			return wire.FetchResponse{Status: 200}, ctx.Err()
		})
		fetch := func(ctx context.Context, url string, wantTime time.Duration) error {
			ctx, cancel := context.WithTimeout(ctx, core.EffectTimeout)
			defer cancel()

			began := time.Now()
			_, err := fetcher(ctx, "id", wire.Fetch{URL: url})
			if took := time.Since(began); took != wantTime {
				t.Errorf("%s takes %v, want %v: %v", url, took, wantTime, err)
			}
			return err
		}

		for range 129 {
			go func() { _ = fetch(t.Context(), dead, core.EffectTimeout) }()
		}
		synctest.Wait()
		if hanging.Load() != 129 {
			t.Errorf("only %d fetches are open", hanging.Load())
		}

		if err := fetch(t.Context(), healthy, 0); err != nil {
			t.Error(err)
		}
		if err := fetch(t.Context(), dead, core.MaxFetchWait); wire.AsError(err).Code != wire.Busy {
			t.Errorf("a fetch without a turn gives %v", err)
		}

		// These two wait for a second. One is then cancelled, and the other has its whole time.
		time.Sleep(core.EffectTimeout - core.MaxFetchWait - time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(3*time.Second, cancel)
		go func() { _ = fetch(ctx, dead, 3*time.Second) }()

		if err := fetch(t.Context(), dead, time.Second+core.EffectTimeout); !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
	})
}

func TestChecks_WaitOnlyForCostlyOnesOfTheirFunction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		isPostponed := func(function string, size int) bool {
			poll, end := Checks(function)(size)
			defer end()

			v := poll()
			return v != nil && v.IsPostponed
		}

		poll, end := Checks("f")(freeBytes + 1)
		poll()
		if !isPostponed("f", freeBytes+1) || isPostponed("f", freeBytes) || isPostponed("g", freeBytes+1) {
			t.Error("the wrong checks wait")
		}

		end()
		if isPostponed("f", freeBytes+1) {
			t.Error("the turn was not passed on")
		}
	})
}
