package fn_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"muster/fn"
	"muster/internal/ctxtime"
	"muster/internal/testing/tier"
	"muster/wire"
)

// The durations in this file are in fake time, so they do not depend on the machine.

func TestBacklogOnASlowKeyDrainsAndDelaysNothingElse(t *testing.T) {
	tier.Slow(t)
	for name, queue := range map[string]func(w *world, key string, n int){
		"sends": func(w *world, to string, n int) { w.queue("work.send.from", burst{N: n, Op: "work.slow", To: to}) },
		"triggers": func(w *world, to string, n int) {
			for i := range n {
				trigger(w.t, w.nc, "work.slow."+to, key(i), `{"n":0}`)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				start(w, newWorker("work").Function)
				queue(w, "busy", 1000)
				queue(w, "quiet", 1)

				w.awaitCount("work", "quiet", 1, 2*time.Second)
				for range 5 {
					time.Sleep(time.Second)
					w.expect("{}", "work.slow.busy", `{"n":0}`, wire.HeaderTimeout, "500ms")
				}
				w.awaitCount("work", "busy", 1005, 16*time.Second)
			})
		})
	}
}

func TestTooManyCallersOfASlowKeyAreServedOrRefused(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newWorker("work").Function)

		var callers sync.WaitGroup
		var served atomic.Int64
		for range 400 {
			callers.Go(func() {
				switch got := request(t, w.nc, "work.slow.busy", `{"n":0}`); {
				case got == "{}":
					served.Add(1)
				case !strings.Contains(got, `"Busy"`):
					t.Error(got)
				}
			})
		}
		callers.Wait()

		if served.Load() < 180 {
			t.Errorf("%d were served, and the time allows for 210", served.Load())
		}
		w.awaitCount("work", "busy", int(served.Load()), 0)
	})
}

func TestSilentOriginDelaysNoOther(t *testing.T) {
	tier.Slow(t)
	onEachPath(t, "work", func(t *testing.T, w *world) {
		start(w, newWorker("work").Function)
		w.queue("work.fetch.k", burst{N: 1200, To: silentOrigin})
		w.queue("work.fetch.k", burst{N: 200, To: healthyOrigin})
		w.awaitCount("work", "k", 200, 2*time.Second)
	})
}

func TestFailingOriginFillsOnlyItsShareOfTheQuota(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		w.startWorkerWithQuota(f, 4<<20)

		large, accepted := burst{N: 1, To: failingOrigin, Bytes: 200_000}.String(), 0
		for accepted < 100 && request(t, w.nc, "work.fetch.k", large) == "{}" {
			accepted++
		}
		w.expect("too many waiting sends and fetches", "work.fetch.k", large)
		w.expect("{}", "work.count.new", `{"n":0}`)
		if shared := w.streamInfo(wire.StreamTriggers).State.Bytes; shared > 0 || accepted != 10 {
			t.Errorf("%d fetches wait, and take %d bytes of the triggers' stream", accepted, shared)
		}

		f.isRepaired.Store(true)
		w.awaitCount("work", "k", accepted, 31*time.Second)
		w.expect("{}", "work.fetch.k", large)
	})
}

func TestTreeOfSendsThatExceedsTheQuotaFinishes(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		fn.Change(f.Function, "branch", "branch", func(c *fn.Call, _ *tally, in numbered) (none, error) {
			for i := range 10 {
				if in.N == 1 {
					c.Send("work.count", in, "leaves")
				} else {
					c.Send("work.branch", numbered{in.N - 1, strings.Repeat("x", 4000)}, c.Key+key(i))
				}
			}
			return none{}, nil
		})
		w.startWorkerWithQuota(f, 2<<20)

		for root := range 3 {
			w.eventually("the request is accepted", func() bool { return request(t, w.nc, "work.branch."+key(root), `{"n":3}`) == "{}" })
		}
		w.awaitCount("work", "leaves", 3000, 30*time.Second)
		w.expect("{}", "work.count.new", `{"n":0}`)
	})
}

func TestWorkThatWaitsForSpaceIsAProblemOnlyOnceStalled(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		fn.Change(f.Function, "loop", "loop", func(c *fn.Call, _ *tally, _ numbered) (none, error) {
			for range 5 {
				c.Send("work.loop", numbered{1, strings.Repeat("x", 45_000)}, c.Key)
			}
			return none{}, nil
		})
		w.startWorkerWithQuota(f, 1<<20)
		w.expect("{}", "work.loop.k", `{"n":1}`)

		const advice = "muster function pause work --drop"
		time.Sleep(30 * time.Second)
		if s := w.inspect("work"); len(s.Problems) > 0 || len(s.Waiting) != 1 || !strings.HasSuffix(s.Waiting[0].Cause, advice) {
			t.Errorf("at first: %+v", s)
		}

		time.Sleep(2 * time.Minute)
		if s := w.inspect("work"); len(s.Problems) != 1 || !strings.HasSuffix(s.Problems[0], advice) {
			t.Errorf("once it has stalled: %+v", s)
		}
	})
}

func TestFinishedWorkFreesItsSpace(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		w.startWorkerWithQuota(newWorker("work"), 1_000_000)
		for round := 1; round <= 15; round++ {
			w.queue("work.send.from", burst{N: 200, Op: "work.count", To: "to"})
			w.queue("work.fetch.to", burst{N: 100, To: healthyOrigin})
			w.awaitCount("work", "to", 300*round, 5*time.Second)
		}

		time.Sleep(10 * time.Second)
		for _, m := range w.stored("work") {
			if key := strings.TrimPrefix(m.Subject, "$KV.muster_fn_work."); key != "from" && key != "to" && key != "_timer.from._compact" && key != "_timer.to._compact" {
				t.Fatalf("%s is left", key)
			}
		}
	})
}

func TestChainOfResultsRunsToItsEndWithOneWriteForEachStep(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		fn.Private(f.Function, "page", func(c *fn.Call, r *tally, _ none) error {
			r.Count++
			switch {
			case r.Count == 100:
			case c.Key == "direct":
				c.ReplyTo("page", "failed").Fetch(wire.Fetch{URL: healthyOrigin})
			default:
				c.Send("work.fetch", burst{N: 1, Op: "page", To: healthyOrigin}, c.Key)
			}
			return nil
		})
		start(w, f.Function)

		w.queue("work.fetch.direct", burst{N: 1, Op: "page", To: healthyOrigin})
		w.awaitCount("work", "direct", 100, 5*time.Second)
		if stored := w.streamInfo("KV_muster_fn_work").State.LastSeq; stored > 310 { // a record, a key and a marker
			t.Errorf("100 steps have stored %d messages", stored)
		}

		w.queue("work.fetch.through-sends", burst{N: 1, Op: "page", To: healthyOrigin})
		w.awaitCount("work", "through-sends", 100, 10*time.Second)
	})
}

func TestReactionQueuesMoreThanFitsOneWrite(t *testing.T) {
	tier.Slow(t)
	onEachPath(t, "work", func(t *testing.T, w *world) {
		start(w, newCounter("count", nil))
		f := newWorker("work")
		fn.On(f.Function, fn.Source[counter]("count"), func(c *fn.Call, _, _ counter) {
			for range 200 {
				c.Send("work.count", numbered{}, "sum")
			}
		})
		start(w, f.Function).stop()

		for i := range 12 {
			w.expect("value", "count.add."+key(i), by(1))
		}
		start(w, f.Function)
		w.awaitCount("work", "sum", 2400, 10*time.Second)
		time.Sleep(2 * time.Second)
		w.awaitCount("work", "sum", 2400, 0)
	})
}

func TestReplicaThatStopsKeepsItsFetchesAndHandsOverTheRest(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		first := start(w, f.Function)
		w.queue("work.fetch.slow", burst{N: 5, To: slowOrigin})
		time.Sleep(2 * time.Second)

		start(w, f.Function)
		go first.stop()
		time.Sleep(time.Second)
		w.queue("work.fetch.quick", burst{N: 1, To: healthyOrigin})
		w.awaitCount("work", "quick", 1, 3*time.Second)

		w.awaitCount("work", "slow", 5, 15*time.Second)
		if _, attempts := f.attempts(); attempts != 6 {
			t.Errorf("%d attempts", attempts)
		}
	})
}

func TestWorkOfAReplicaThatIsCutOffFinishesOnce(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		first := start(w, f.Function)
		w.queue("work.fetch.fetches", burst{N: 5, To: slowOrigin})
		w.queue("work.send.k", burst{N: 1000, Op: "work.slow", To: "sends"})
		time.Sleep(2 * time.Second)

		start(w, f.Function)
		first.proxy.Cut()
		time.Sleep(8 * time.Second)
		if fetches, attempts := f.attempts(); fetches != 5 || attempts != 10 {
			t.Errorf("%d attempts with %d keys", attempts, fetches)
		}

		first.proxy.Heal()
		time.Sleep(30 * time.Second)
		w.awaitCount("work", "fetches", 5, 0)
		w.awaitCount("work", "sends", 1000, 0)
	})
}

func TestLimitsEndWorkInItsFailureOp(t *testing.T) {
	tier.Slow(t)
	f := newWorker("work")
	fn.Effect(f.Function, "mail", func(context.Context, string, string, none) error { return nil })
	fn.Change(f.Function, "deep", "deep", func(c *fn.Call, _ *tally, in numbered) (none, error) {
		if in.N < wire.HopsMax {
			c.Send("work.deep", numbered{N: in.N + 1}, c.Key)
			return none{}, nil
		}
		awaited := c.ReplyTo("got", "failed")
		awaited.Fetch(wire.Fetch{URL: healthyOrigin})
		awaited.Send("work.count", in, c.Key)
		awaited.Effect("mail", none{})
		return none{}, nil
	})

	idleFor(t, 48*time.Hour, func(w *world) {
		r := start(w, f.Function)
		w.queue("work.fetch.late", burst{N: 1, To: failingOrigin})
		w.expect("{}", "work.deep.deep", `{"n":0}`)
		w.await(fmt.Sprintf(`{"count":0,"failures":[%q,%[1]q,%[1]q]}`, wire.HopLimitExceeded), "work.view.deep")
		r.stop()
	}, func(w *world) {
		f.isRepaired.Store(true)
		start(w, f.Function)
		w.await(`{"count":0,"failures":["DeadlineExceeded"]}`, "work.view.late")
		if letters := w.deadLetters(); len(letters) > 0 {
			w.t.Errorf("a dead letter: %v", letters[0].Header)
		}
	})
}

func TestEndlessChainOfEffectsIsSlowedDown(t *testing.T) {
	tier.Slow(t)
	onEachPath(t, "work", func(t *testing.T, w *world) {
		f := newWorker("work")
		fn.Effect(f.Function, "poll", func(context.Context, string, string, none) error { return nil })
		fn.Private(f.Function, "again", func(c *fn.Call, r *tally, _ none) error {
			r.Count++
			c.ReplyTo("again", "failed").Effect("poll", none{})
			return nil
		})
		start(w, f.Function)

		w.queue("work.fetch.k", burst{N: 1, Op: "again", To: healthyOrigin})
		time.Sleep(2 * time.Second)
		if steps := view[tally](w, "work", "k").Count; steps <= 2*wire.HopsMax || steps > 200 {
			t.Errorf("%d steps in 2 s", steps)
		}
	})
}

func TestSendWhoseHandlerTimesOutStepsAside(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		f := newWorker("work")
		fn.Change(f.Function, "stall", "stall", func(_ *fn.Call, r *tally, _ numbered) (none, error) {
			ctxtime.Sleep(t.Context(), 11*time.Second)
			r.Count = 100
			return none{}, nil
		})
		start(w, f.Function)

		w.queue("work.send.from", burst{N: 1, Op: "work.stall", To: "to"})
		w.queue("work.send.from", burst{N: 1, Op: "work.count", To: "to"})
		w.awaitCount("work", "to", 1, 15*time.Second)
	})
}
