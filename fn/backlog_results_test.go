package fn_test

import (
	"testing"
	"time"

	"muster/fn"
	"muster/internal/testing/tier"
	"muster/wire"
)

func TestResultThatItsOpCannotApplyIsNotFetchedAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		f.isBlocked.Store(true)
		first := start(w, f.Function)
		w.queue("work.fetch.k", burst{N: 3, To: healthyOrigin})
		time.Sleep(3 * time.Second)
		first.kill()

		f.isBlocked.Store(false)
		start(w, f.Function)
		w.awaitCount("work", "k", 3, 10*time.Second)
		if _, attempts := f.attempts(); attempts != 3 {
			t.Errorf("%d attempts", attempts)
		}
	})
}

func TestStoredResultsLeaveSpaceForTheirOps(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		fn.Private(f.Function, "forward", func(c *fn.Call, _ *tally, in wire.FetchResponse) error {
			if f.isBlocked.Load() {
				return errNotYet
			}
			c.Send("work.count", numbered{Pad: in.Body + in.Body}, "sum")
			return nil
		})
		f.isBlocked.Store(true)
		w.startWorkerWithQuota(f, 4<<20)

		w.queue("work.fetch.k", burst{N: 100, Op: "forward", To: largeOrigin})
		time.Sleep(5 * time.Second)

		f.isBlocked.Store(false)
		w.awaitCount("work", "sum", 100, time.Minute)
		if _, attempts := f.attempts(); attempts != 100 {
			t.Errorf("%d attempts", attempts)
		}
	})
}

func TestLargeResultsDoNotFillTheBucketAcrossRestartsAndReplays(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		f.isBlocked.Store(true)
		r := w.startWorkerWithQuota(f, 4<<20)
		w.queue("work.fetch.k", burst{N: 200, To: largeOrigin})

		expectSpace := func() {
			t.Helper()
			if used := w.streamInfo("KV_muster_fn_work").State.Bytes; used > 4<<20*92/100 {
				t.Fatalf("the results take %d bytes", used)
			}
		}
		time.Sleep(3 * time.Second)
		r.stop()
		expectSpace()

		w.remove("work")
		start(w, f.Function)
		for _, m := range w.deadLetters() {
			w.replay(m)
		}
		time.Sleep(5 * time.Second)
		expectSpace()

		f.isBlocked.Store(false)
		w.awaitCount("work", "k", 200, time.Minute)
	})
}
