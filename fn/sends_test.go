package fn_test

import (
	"context"
	"encoding/base64"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"muster/fn"
	"muster/internal/dial"
	"muster/internal/testing/tier"
	"muster/runtime/natstest"
	"muster/wire"
)

// newForwarder returns a function whose op "do" sends its request to count.add.
func newForwarder() *fn.Function[counter] {
	f := newCounter("forward", func(c *fn.Call, r *counter, in add) error {
		r.Value++
		c.Send("count.add", in, c.Key)
		return nil
	})
	f.Sends("count.add")
	return f
}

func TestSendsReachCustomAndBuiltInFunctions(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", nil)).stop()
		f := newCounter("both", func(c *fn.Call, _ *counter, in add) error {
			c.Send("count.add", in, c.Key)
			c.Send("declare.create", wire.Set{State: wire.Up}, c.Key, "web")
			return nil
		})
		f.Sends("count.add", "declare.create")
		start(w, f)
		for range 2 {
			w.expect("{}", "both.do.h1", by(3), wire.HeaderRequestID, "once")
		}
		w.await(`"web":{"state":"up"}`, "declare.view.h1")
		w.expect(`"by":"trigger:/muster/fn/both"`, "declare.history.h1", "")
		start(w, newCounter("count", nil))
		time.Sleep(5 * time.Second)
		w.expect(`"value":3}`, "count.view.h1", "")
		if left := w.messages("KV_muster_fn_both", "$KV.muster_fn_both._out.*"); len(left) > 0 {
			t.Errorf("%d entries are still in the outbox", len(left))
		}
		w.expect("{}", "both.do.h1", by(2e6))
		w.awaitDeadLetter("count.add.h1", "TooHigh", "too high")
	}, wire.Declare)
}

// A group commit may hold more sends and timers than fit in one atomic batch.
func TestManyActionsOnOneKey(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", func(c *fn.Call, _ *counter, in add) error {
			for i := range 100 {
				c.SetTimer(key(in.By*100+i), time.Hour, "add", add{1})
			}
			c.SetTimer("shared", time.Second, "add", add{1})
			c.Send("count.add", add{1}, "other")
			return nil
		}))
		w.expect(`"value":1}`, "count.add.k", by(1))
		var running sync.WaitGroup
		for i := range 15 {
			running.Go(func() { w.expect("{}", "count.do.k", by(i), wire.HeaderRequestID, key(i)) })
		}
		running.Wait()
		time.Sleep(5 * time.Second)
		w.expect(`"value":15}`, "count.view.other", "")
		w.expect(`"value":2}`, "count.view.k", "")
		if n := len(w.messages("KV_muster_fn_count", "$KV.muster_fn_count._timer.>")); n != 1501 { // one is a marker
			t.Errorf("%d timers are stored", n)
		}
	})
}

func TestLoopsEndAsDeadLetters(t *testing.T) {
	tier.Slow(t)
	for name, loop := range map[string]func(*fn.Call){
		"send":     func(c *fn.Call) { c.Send("count.do", add{}, c.Key) },
		"timer":    func(c *fn.Call) { c.SetTimer("t", 0, "do", add{}) },
		"reaction": nil,
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				f := newCounter("count", func(c *fn.Call, r *counter, _ add) error {
					if r.Value++; loop != nil {
						loop(c)
					}
					return nil
				})
				if loop == nil {
					fn.On(f, fn.Source[counter]("count"), func(c *fn.Call, _, _ counter) { c.Send("count.do", add{}, c.Key) })
				}
				start(w, f)
				w.expect("{}", "count.do.k", by(0))
				w.awaitDeadLetter("count.do.k", wire.HopLimitExceeded, "loop")
				w.expect(`"value":17}`, "count.view.k", "")
			})
		})
	}
}

func TestEffectIsRetriedWithOneIDAndDelaysNothingElse(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		var mu sync.Mutex
		attempts, recovered := map[string]int{}, false
		f := newCounter("count", func(c *fn.Call, _ *counter, in add) error {
			c.Effect("mail", in)
			c.Send("count.add", add{1}, c.Key)
			return nil
		})
		fn.Effect(f, "mail", func(_ context.Context, id, key string, in add) error {
			mu.Lock()
			defer mu.Unlock()
			switch attempts[id+" "+key]++; {
			case in.By == 1:
				return errTooHigh
			case in.By == 2:
				panic("broken")
			case !recovered:
				return errors.New("connection refused")
			}
			return nil
		})
		start(w, f)
		w.expect("{}", "count.do.k", by(0))
		time.Sleep(15 * time.Minute) // more than 20 deliveries
		w.expect(`"value":1}`, "count.view.k", "")
		if problems := w.status("count").Problems; len(problems) != 1 || !strings.Contains(problems[0], "the effect mail has been pending") || !strings.Contains(problems[0], "refused") {
			t.Errorf("problems: %q", problems)
		}
		mu.Lock()
		if recovered = true; len(attempts) != 1 {
			t.Errorf("attempts: %v", attempts)
		}
		mu.Unlock()
		w.eventually("the effect has succeeded", func() bool { return len(w.messages(wire.StreamTriggers, ">")) == 0 })
		w.expect("{}", "count.do.k", by(1))
		w.awaitDeadLetter("count_jobs.mail.for.k", "TooHigh", "too high")
		w.expect("{}", "count.do.k", by(2))
		w.eventually("the panic is dead-lettered", func() bool { return len(w.deadLetters()) == 2 })
	})
}

// idleFor lets a long time pass cheaply: nothing polls while everything is down.
func idleFor(t *testing.T, d time.Duration, before, after func(w *world)) {
	natstest.FakeTime(t, func(t *testing.T) {
		server := natstest.StartOne(t)
		for i, phase := range []func(*world){before, after} {
			w := newWorld(t, server, natstest.Connect(t, server.URL()))
			stop := w.serveBuiltIn(dial.Flags{NATS: server.URL()}, wire.Declare)
			if phase(w); i == 0 {
				stop()
				w.nc.Close()
				server.Stop()
				time.Sleep(d)
				server.Up()
			}
		}
	})
}

func TestRepeatedTriggerIsAppliedOnceWithinADay(t *testing.T) {
	idleFor(t, 23*time.Hour, func(w *world) {
		r := start(w, newCounter("count", nil))
		trigger(w.t, w.nc, "count.add.k", "1", by(1))
		trigger(w.t, w.nc, "declare.set.h1.a", "1", `{"state":"up"}`)
		w.await(`"value":1}`, "count.view.k")
		w.await(`"up"`, "declare.view.h1")
		w.expect("paused", "declare.set.h1.a", `{"state":"paused"}`)
		r.stop()
	}, func(w *world) {
		start(w, newCounter("count", nil))
		trigger(w.t, w.nc, "count.add.k", "1", by(1))
		trigger(w.t, w.nc, "declare.set.h1.a", "1", `{"state":"up"}`)
		w.eventually("the triggers are done", func() bool { return len(w.messages(wire.StreamTriggers, ">")) == 0 })
		w.expect(`"value":1}`, "count.view.k", "")
		w.expect("paused", "declare.view.h1", "")
	})
}

// After a day, a send may have lost its idempotency record. A timer needs none, and a trigger that
// was never delivered cannot have been applied.
func TestAfterADayOnlyUnknownOutcomesAreDeadLettered(t *testing.T) {
	tier.Slow(t)
	idleFor(t, 48*time.Hour, func(w *world) {
		count, forward := start(w, newScheduler(nil)), start(w, newForwarder())
		w.expect("value", "count.set.timer", `{"name":"t","millis":60000,"op":"add","by":1}`)
		count.stop()
		w.expect("{}", "forward.do.send", by(1))
		trigger(w.t, w.nc, "count.add.redelivered", "1", by(1))
		w.eventually("both wait", func() bool { return len(w.messages(wire.StreamTriggers, ">")) == 2 })
		consumer, err := w.js.Consumer(w.t.Context(), wire.StreamTriggers, "muster-count")
		must(w.t, err)
		batch, err := consumer.Fetch(2) // as a replica that then dies
		must(w.t, err)
		for range batch.Messages() {
		}
		trigger(w.t, w.nc, "count.add.fresh", "1", by(1))
		time.Sleep(time.Second)
		forward.stop()
	}, func(w *world) {
		start(w, newScheduler(nil))
		w.await(`"value":1}`, "count.view.timer")
		w.await(`"value":1}`, "count.view.fresh")
		w.eventually("two dead letters", func() bool { return len(w.deadLetters()) == 2 })
		for _, m := range w.deadLetters() {
			if !strings.Contains(m.Header.Get(wire.HeaderDeadError), "the outcome is unknown") {
				w.t.Errorf("%s: %v", m.Subject, m.Header)
			}
			w.replay(m)
		}
		w.await(`"value":1}`, "count.view.send")
		w.await(`"value":1}`, "count.view.redelivered")
	})
}

func TestEffectThatTimesOutStaysInStatus(t *testing.T) {
	tier.Slow(t)
	hanging := newCounter("count", func(c *fn.Call, _ *counter, in add) error { c.Effect("mail", in); return nil })
	fn.Effect(hanging, "mail", func(ctx context.Context, _, _ string, _ add) error { <-ctx.Done(); return ctx.Err() })
	inWorld(t, func(t *testing.T, w *world) {
		for range 3 { // each attempt may go to another replica
			start(w, hanging)
		}
		w.expect("{}", "count.do.k", by(0))
		time.Sleep(35 * time.Second)
		for range 40 {
			if time.Sleep(10 * time.Second); len(w.status("count").Problems) == 0 {
				t.Fatal("the function looks healthy")
			}
		}
	})
}

// A released replica takes an outbox entry with an escaped key to be unreadable.
func TestReplayOfAnUnreadableEntrySendsItsMessages(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", nil))
		entry := `[{"id":"a-1","queue":"count","op":"add","keys":["a=2Eb"],"body":{"by":3},"created":"2020-01-01T00:00:00Z"}]`
		for _, id := range []string{"first", "repeat"} {
			trigger(t, w.nc, "count_jobs.unreadable_entry.for.7", id, `{"value":"`+base64.StdEncoding.EncodeToString([]byte(entry))+`"}`)
			time.Sleep(2 * time.Second)
			w.expect(`{"value":3}`, "count.view.a=2Eb", "")
		}
	})
}
