package fn_test

import (
	"testing"
	"time"

	"muster/fn"
	"muster/internal/testing/tier"
	"muster/wire"
)

// ticking returns a function without public ops, whose key "a.b" counts the ticks of a schedule. check may
// fail a tick.
func ticking(when string, check func(c *fn.Call) error) *fn.Function[counter] {
	f := fn.New[counter]("count", "key")
	fn.Private(f, "tick", func(c *fn.Call, r *counter, _ none) error { r.Value++; return check(c) })
	f.Schedule(when, "tick", "a.b")
	return f
}

func TestEachTickIsAppliedOnce(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		began := time.Now().Truncate(time.Minute).Add(time.Minute)
		sleepUntil := func(d time.Duration) { time.Sleep(time.Until(began.Add(d))) }
		expect := func(want int) {
			t.Helper()
			if got := view[counter](w, "count", "a=2Eb").Value; got != want {
				t.Fatalf("after %v, %d ticks were applied, want %d", time.Since(began), got, want)
			}
		}
		build := func() *fn.Function[counter] {
			return ticking("every 20s", func(c *fn.Call) error {
				switch since := c.Time.Sub(began); {
				case since >= 60*time.Second && since < 70*time.Second:
					return errTooHigh
				case since >= 80*time.Second && since < 85*time.Second:
					return errLater
				}
				return nil
			})
		}
		sleepUntil(time.Second)
		first, second := start(w, build()), start(w, build())
		sleepUntil(19 * time.Second)
		expect(0)
		sleepUntil(41 * time.Second)
		expect(2)
		sleepUntil(79 * time.Second)
		expect(2)
		dead := w.awaitDeadLetter("count.private_tick.for.a=2Eb", "TooHigh", "schedule tick: the value would be too high")
		sleepUntil(99 * time.Second)
		expect(3) // after retries
		w.replay(dead)
		sleepUntil(101 * time.Second)
		expect(5)

		first.kill()
		second.kill()
		sleepUntil(5*time.Minute + time.Second)
		start(w, build())
		start(w, build())
		sleepUntil(5*time.Minute + 19*time.Second)
		expect(6) // for all that were missed
		sleepUntil(5*time.Minute + 21*time.Second)
		expect(7)
		if by := w.messages("MUSTER_FN_count", ">")[0].Header.Get(wire.HeaderCEAuthID); by != "schedule:tick" {
			t.Errorf("a tick's author is %q", by)
		}
	})
}

func TestAnEditedScheduleReplacesTheOldOne(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		succeed := func(*fn.Call) error { return nil }
		r := start(w, ticking("every 2s", succeed))
		w.await(`"value":1}`, "count.view.a=2Eb")
		r.stop()
		start(w, ticking("0 0 29 2 *", succeed))
		before := view[counter](w, "count", "a=2Eb")
		time.Sleep(22 * time.Minute)
		if got, ticks := view[counter](w, "count", "a=2Eb"), w.messages("KV_muster_fn_count", "$KV.muster_fn_count._schedule.*"); got != before || len(ticks) != 1 {
			t.Errorf("the record went from %v to %v, and %d ticks are stored", before, got, len(ticks))
		}
	})
}
