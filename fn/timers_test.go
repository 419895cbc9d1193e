package fn_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"muster/fn"
	"muster/internal/testing/tier"
	"muster/wire"
)

type schedule struct {
	Name   string `json:"name"`
	Millis int    `json:"millis,omitzero"`
	Op     string `json:"op,omitzero"` // "" cancels the timer
	By     int    `json:"by,omitzero"`
}

// newScheduler returns a counter whose op "set" sets or cancels a timer. do may be nil.
func newScheduler(do func(c *fn.Call, r *counter, in add) error) *fn.Function[counter] {
	f := newCounter("count", do)
	fn.Change(f, "set", "set a timer", func(c *fn.Call, r *counter, in schedule) (counter, error) {
		if in.Op == "" {
			c.CancelTimer(in.Name)
		} else {
			c.SetTimer(in.Name, time.Duration(in.Millis)*time.Millisecond, in.Op, add{in.By})
		}
		return *r, nil
	})
	return f
}

// createCounter stores a record with the value 0.
func (w *world) createCounter(key string) {
	w.expect(`{"value":1}`, "count.add."+key, by(1))
	w.expect(`{"value":0}`, "count.add."+key, by(-1))
}

func TestTimersFireOnceAndOnTime(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newScheduler(nil))
		start(w, newScheduler(nil))
		time.Sleep(3 * time.Second) // for the election
		w.createCounter("k")
		for _, body := range []string{
			`{"name":"plain","millis":10000,"op":"add","by":1}`,
			`{"name":"cancelled","millis":10000,"op":"add","by":10}`, `{"name":"cancelled"}`,
			`{"name":"postponed","millis":5000,"op":"add","by":100}`, `{"name":"postponed","millis":20000,"op":"add","by":1000}`,
			`{"name":"never-set"}`,
		} {
			w.expect(`"value":0`, "count.set.k", body)
		}
		for _, step := range []struct {
			wait time.Duration
			want string
		}{{9 * time.Second, `"value":0}`}, {1500 * time.Millisecond, `"value":1}`}, {10 * time.Second, `"value":1001}`}, {2 * time.Minute, `"value":1001}`}} {
			time.Sleep(step.wait)
			w.expect(step.want, "count.view.k", "")
		}
		if left := w.messages("KV_muster_fn_count", "$KV.muster_fn_count._timer.>"); len(left) > 0 {
			t.Errorf("%s is still stored", left[0].Subject)
		}
	})
}

// The reply to a cancellation shows whether the timer had fired by then. It must not fire later.
func TestCancellationRacesWithADueTimer(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newScheduler(nil))
		start(w, newScheduler(nil)) // until the election, both fire timers
		seen := make([]string, 100)
		var running sync.WaitGroup
		for i := range seen {
			running.Go(func() {
				w.createCounter(key(i))
				request(t, w.nc, "count.set."+key(i), `{"name":"t","millis":700,"op":"add","by":1}`)
				time.Sleep(time.Duration(699+i%3) * time.Millisecond)
				seen[i] = request(t, w.nc, "count.set."+key(i), `{"name":"t"}`)
			})
		}
		running.Wait()
		time.Sleep(time.Minute)
		for i, want := range seen {
			w.expect(`"record":`+want, "count.view."+key(i), "")
		}
	})
}

func TestTimersOutliveTheirReplicas(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		periodic := func(c *fn.Call, r *counter, in add) error {
			if r.Value++; r.Value < 40 { // more than the hop limit
				c.SetTimer("tick", time.Second, "do", in)
			}
			return nil
		}
		r := start(w, newScheduler(periodic))
		w.expect("{}", "count.do.k", by(0))
		time.Sleep(5 * time.Second)
		r.kill()
		w.server.Restart()
		time.Sleep(time.Minute)
		start(w, newScheduler(periodic))
		w.await(`"value":40}`, "count.view.k")
	})
}

func TestFailingTimerIsRetriedOrDeadLettered(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		began := time.Now()
		start(w, newScheduler(func(_ *fn.Call, r *counter, in add) error {
			if time.Since(began) < 30*time.Second {
				return errLater
			}
			r.Value += in.By
			return nil
		}))
		w.expect("value", "count.set.k", `{"name":"patient","op":"do","by":5}`)
		w.expect("value", "count.set.k", `{"name":"big","op":"add","by":1000001}`)
		m := w.awaitDeadLetter("count.add.k", "TooHigh", "timer big: the value would be too high")
		time.Sleep(20 * time.Second)
		if problems := w.status("count").Problems; len(problems) != 1 || !strings.Contains(problems[0], "a timer has been pending since") {
			t.Errorf("problems: %q", problems)
		}
		w.await(`"value":5}`, "count.view.k")
		w.expect(`"value":-5`, "count.add.k", by(-10))
		w.replay(m)
		w.await(`"value":999996}`, "count.view.k")
		w.eventually("no problem is left", func() bool { return len(w.status("count").Problems) == 0 })
	})
}

func TestUnreadableTimerIsPreservedAsADeadLetter(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newScheduler(nil))
		_, err := w.js.Publish(t.Context(), "$KV.muster_fn_count._timer.k.t", []byte("junk"))
		must(t, err)
		if m := w.awaitDeadLetter("count_jobs.unreadable_entry.for.2", wire.CorruptRecord, "_timer.k.t"); string(m.Data) != `{"value":"anVuaw=="}` {
			t.Errorf("the dead letter holds %s", m.Data)
		}
	})
}
