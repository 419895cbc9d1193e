package fn_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"muster/client"
	"muster/fn"
	"muster/internal/testing/tier"
	"muster/wire"
)

// newPausable returns a worker whose op remind sets a timer for an op in n hours.
func newPausable(sends ...string) *worker {
	w := newWorker("work", sends...)
	fn.Change(w.Function, "remind", "set a timer", func(c *fn.Call, _ *tally, in burst) (none, error) {
		c.SetTimer("reminder", time.Duration(in.N)*time.Hour, in.Op, numbered{})
		return none{}, nil
	})
	return w
}

// pause returns once the replicas of the function work have noticed.
func (w *world) pause() {
	w.t.Helper()
	w.expect(`"changed":true`, "registry.pause.work", "")
	time.Sleep(time.Second)
}

// drop returns the first reply that has deleted something.
func (w *world) drop() (first wire.Dropped) {
	w.t.Helper()
	for ; ; time.Sleep(2 * time.Second) {
		d, err := client.Registry(w.nc).Drop(w.t.Context(), "work")
		must(w.t, err)
		if !first.Changed {
			first = *d
		}
		if !d.Unfinished {
			return first
		}
	}
}

// queueEveryKind starts and pauses a function, and queues work that counts to 8 on the key sum.
func queueEveryKind(t *testing.T, w *world) (*worker, *replica) {
	f := newPausable()
	f.Subscribe("counts.*", "count")
	fn.On(f.Function, fn.Source[tally]("work"), func(c *fn.Call, _, _ tally) {
		if c.Key == "watched" {
			c.Send("work.count", numbered{}, "sum")
		}
	})
	r := start(w, f.Function)
	w.pause()

	w.queue("work.send.a", burst{N: 2, Op: "work.count", To: "sum"})
	w.queue("work.fetch.sum", burst{N: 1, To: healthyOrigin})
	w.expect("{}", "work.remind.future", `{"op":"count","n":1}`)
	w.expect("{}", "work.remind.sum", `{"op":"count","n":0}`)
	w.expect("{}", "work.count.watched", `{"n":0}`)
	w.putKey("_out.a", fmt.Sprintf(`[{"id":"a","queue":"work","op":"count","keys":["sum"],"body":{"n":0},"created":%q}]`, time.Now().Format(time.RFC3339)))
	trigger(t, w.nc, "work.count.sum", "1", `{"n":0}`)
	must(t, w.nc.Publish("counts.sum", []byte(`{"n":0}`)))
	return f, r
}

func TestPauseHoldsAllQueuedWorkThroughARestart(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		f, r := queueEveryKind(t, w)
		time.Sleep(2 * time.Second)
		r.stop()

		fn.Private(f.Function, "tick", func(_ *fn.Call, r *tally, _ none) error {
			r.Count = 1
			return nil
		})
		f.Schedule("every 5s", "tick", "clock")
		start(w, f.Function)
		time.Sleep(12 * time.Second)

		s := w.expectWaiting("2 sends, 1 fetches http://healthy.test, 1 triggers, 1 messages, 1 outbox, 1 timers")
		if fetches, _ := f.attempts(); fetches != 0 || s.State != wire.FunctionPaused || s.See != "muster function resume work" {
			t.Errorf("%d fetches; %+v", fetches, s)
		}
		w.awaitCount("work", "sum", 0, 0)
		w.awaitCount("work", "clock", 0, 0)

		w.expect(`"changed":false`, "registry.pause.work", "", wire.HeaderRequestID, "late")
		w.expect(`"changed":true`, "registry.resume.work", "")
		w.expect(`"changed":false`, "registry.pause.work", "", wire.HeaderRequestID, "late")
		w.awaitCount("work", "sum", 8, waitTimeout)
		w.awaitCount("work", "clock", 1, waitTimeout)
	})
}

func TestDropDeletesWaitingWorkAndKeepsTheRest(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newWorker("other").Function).stop()
		trigger(t, w.nc, "other.count.k", "1", `{"n":0}`)
		w.expect("is not paused", "registry.drop.other", "")
		w.expect("RecordNotFound", "registry.pause.nosuch", "")
		queueEveryKind(t, w)

		want := wire.Dropped{Function: "work", Changed: true, Pending: 3, Triggers: 1, Messages: 1, Outbox: 1, Timers: 1}
		if got := w.drop(); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}

		time.Sleep(time.Second)
		w.expect("{}", "work.count.watched", `{"n":0}`)
		w.expect(`"changed":true`, "registry.resume.work", "")
		time.Sleep(12 * time.Second)

		w.awaitCount("work", "sum", 1, 0) // the reaction to the change after the drop
		w.awaitCount("work", "watched", 2, 0)
		w.expect(`"waiting":1,`, "registry.timers.work", "")
		if s := w.expectWaiting(""); s.State != wire.FunctionHealthy || w.inspect("other").WaitingTriggers != 1 {
			t.Errorf("%+v", s)
		}
	})
}

func TestDropEndsARunawayInAFullBucket(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		var runs atomic.Int64
		f := newPausable()
		fn.Change(f.Function, "spread", "spread", func(c *fn.Call, _ *tally, in numbered) (none, error) {
			time.Sleep(50 * time.Millisecond)
			run := runs.Add(1)
			for i := range 4 {
				c.Send("work.spread", in, key(i))
			}
			c.SetTimer(fmt.Sprint("t", run), 0, "spread", in)
			return none{}, nil
		})

		// This effect is still running during the drop.
		fn.Effect(f.Function, "long", func(context.Context, string, string, none) error {
			time.Sleep(25 * time.Second)
			return nil
		})
		fn.Change(f.Function, "begin", "begin", func(c *fn.Call, _ *tally, _ none) (none, error) {
			c.ReplyTo("got", "failed").Effect("long", none{})
			c.Send("work.spread", numbered{Pad: strings.Repeat("x", 2000)}, "k")
			return none{}, nil
		})

		w.startWorkerWithQuota(f, 1_000_000)
		start(w, f.Function)
		w.expect("{}", "work.begin.root", "")
		time.Sleep(5 * time.Second)
		for i := 0; ; i++ {
			if _, err := w.js.Publish(t.Context(), fmt.Sprint("$KV.muster_fn_work._filler.", i), make([]byte, 500)); err != nil {
				break
			}
		}

		w.pause()
		if d := w.drop(); d.Pending < 50 || d.Jobs != 1 {
			t.Errorf("%+v", d)
		}
		before := runs.Load()
		w.expect(`"changed":true`, "registry.resume.work", "")
		time.Sleep(20 * time.Second)

		if s := w.expectWaiting(""); runs.Load() != before || len(s.Problems) > 0 {
			t.Errorf("%d further runs; %+v", runs.Load()-before, s)
		}
		w.awaitCount("work", "root", 0, 0)
		w.queue("work.send.a", burst{N: 3, Op: "work.count", To: "sum"})
		w.awaitCount("work", "sum", 3, waitTimeout)
	})
}

func TestPauseNamesAReplicaThatWouldIgnoreIt(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newPausable().Function)
		w.pause()
		w.expect("{", "registry.report.work", `{"replica":"old","version":"0.4.0"}`)

		w.expect("ignores the pause", "registry.status.work", "")
		w.expect("replica of version 0.4.0", "registry.drop.work", "")
		w.expect(`"changed":true`, "registry.resume.work", "")
		w.expect("replica of version 0.4.0", "registry.pause.work", "")
	})
}

func (w *world) remove(function string) {
	w.t.Helper()
	w.eventually("the function is removed", func() bool {
		reply, err := client.Registry(w.nc).Remove(w.t.Context(), function)
		must(w.t, err)
		return !reply.Unfinished
	})
}

func TestRemoveTurnsPendingKeysIntoDeadLetters(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		f := newPausable("other.count")
		start(w, newWorker("other").Function)
		r := start(w, f.Function)
		w.queue("work.fetch.sum", burst{N: 2, To: failingOrigin})
		time.Sleep(3 * time.Second)
		w.pause()
		w.queue("work.send.a", burst{N: 70, Op: "work.count", To: "sum"})
		w.queue("work.send.a", burst{N: 1, Op: "other.count", To: "sum"})
		r.stop()
		w.putKey("_work.odd.1", "junk")
		w.expect(`"changed":true`, "registry.resume.work", "")

		w.remove("work")
		letters, left := w.deadLetters(), w.messages("KV_muster_fn_work", "$KV.muster_fn_work._work.>")
		if len(letters) != 74 || len(left) != 0 {
			t.Fatalf("%d dead letters, and %d keys left", len(letters), len(left))
		}

		f.isRepaired.Store(true)
		start(w, f.Function)
		for _, m := range letters {
			w.replay(m)
		}
		w.awaitCount("work", "sum", 72, waitTimeout)
		w.awaitCount("other", "sum", 1, waitTimeout)
		if fetches, _ := f.attempts(); fetches != 2 {
			t.Errorf("the two fetches had %d idempotency keys", fetches)
		}
	})
}

func TestRemoveMakesNoDeadLetterForAnotherFunction(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newPausable().Function).stop()
		w.putKey("_work.a.1", `{"id":"1","queue":"declare","op":"set","keys":["h","a"],"body":{},"failure":{}}`)

		w.remove("work")
		w.awaitDeadLetter("work_jobs.failed_send.for.declare", wire.Unavailable, "was removed")
	})
}

func TestWorkIsAppliedOrReplayableIfAReplicaOutlivesItsRemoval(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const sends = 150
		start(w, newPausable().Function)
		w.queue("work.send.a", burst{N: sends, Op: "work.slow", To: "sum"})
		w.eventually("some are applied", func() bool { return view[tally](w, "work", "sum").Count > 0 })

		// The registry takes the replica to be gone, as after an outage.
		w.eventually("the function is removed", func() bool {
			_, err := w.js.Publish(t.Context(), "$KV.muster_functions.work", []byte("{}"))
			must(t, err)
			_, err = client.Registry(w.nc).Remove(t.Context(), "work")
			return err == nil
		})
		time.Sleep(10 * time.Second)

		applied, dead := view[tally](w, "work", "sum").Count, len(w.deadLetters())
		if dead == 0 || applied+dead != sends {
			t.Errorf("%d were applied, and %d are dead letters", applied, dead)
		}
	})
}
