package fn_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"muster/fn"
	"muster/internal/testing/tier"
	"muster/wire"
)

type sum struct {
	Value int `json:"value"`
}

// withOutcomes returns a counter that adds each result to its value, and each failure to its text.
func withOutcomes(name string, do func(c *fn.Call, r *counter, in add) error) *fn.Function[counter] {
	f := newCounter(name, do)
	fn.Private(f, "done", func(_ *fn.Call, r *counter, in sum) error { r.Value += in.Value; return nil })
	fn.Private(f, "failed", func(_ *fn.Call, r *counter, in fn.Failure) error {
		r.Text += fmt.Sprintf("%s %t %s;", in.Code, in.Unknown, strings.ReplaceAll(string(in.Request), `"`, ""))
		return nil
	})
	return f
}

// withEffect returns a function whose op "do" awaits an effect.
func withEffect(limit time.Duration, effect func(ctx context.Context, in add) (sum, error)) *fn.Function[counter] {
	f := withOutcomes("count", func(c *fn.Call, _ *counter, in add) error {
		c.ReplyTo("done", "failed").Effect("work", in)
		return nil
	})
	fn.EffectWithResult(f, "work", limit, func(ctx context.Context, _, _ string, in add) (sum, error) { return effect(ctx, in) })
	return f
}

func TestAnEffectReportsItsResultOrItsFinalFailure(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var attempts atomic.Int32
		start(w, withEffect(time.Minute, func(_ context.Context, in add) (sum, error) {
			switch {
			case in.By == 2:
				return sum{}, errTooHigh
			case in.By == 3:
				panic("hidden")
			case attempts.Add(1) < 3:
				return sum{}, errors.New("connection refused")
			}
			return sum{7}, nil
		}))
		for i := 1; i <= 3; i++ {
			w.expect("{}", "count.do."+wire.EscapeKey(fmt.Sprint("10.0.0.", i)), by(i))
		}
		w.await(`{"value":7}`, "count.view.10=2E0=2E0=2E1")
		w.await(`"text":"TooHigh false {by:2};"`, "count.view.10=2E0=2E0=2E2")
		w.await(`"text":"Internal true {by:3};"`, "count.view.10=2E0=2E0=2E3")
		if dead := w.deadLetters(); len(dead) > 0 {
			t.Errorf("a handled failure was dead-lettered: %s", dead[0].Subject)
		}
	})
}

// The first replica is cut off while its attempt runs, so both attempts succeed, with different results.
func TestAnEffectThatRanTwiceHasOneResult(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		var attempts atomic.Int32
		effect := func(context.Context, add) (sum, error) {
			n := attempts.Add(1)
			time.Sleep(time.Minute)
			return sum{100 + int(n)}, nil
		}
		first := start(w, withEffect(time.Hour, effect))
		w.expect("{}", "count.do.k", by(1))
		w.eventually("the effect runs", func() bool { return attempts.Load() == 1 })
		first.proxy.Cut()
		start(w, withEffect(time.Hour, effect))
		w.eventually("the effect runs again", func() bool { return attempts.Load() == 2 })
		first.proxy.Heal()
		time.Sleep(2 * time.Minute)
		if got := view[counter](w, "count", "k"); got != (counter{Value: 101}) || attempts.Load() != 2 || len(w.deadLetters()) > 0 {
			t.Errorf("after %d attempts, the record is %+v, with %d dead letters", attempts.Load(), got, len(w.deadLetters()))
		}
	})
}

func TestRetriesThatRunOutAreAnUnknownFailure(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, withEffect(time.Second, func(ctx context.Context, _ add) (sum, error) { <-ctx.Done(); return sum{}, ctx.Err() }))
		trigger(t, w.nc, "count_jobs.with_reply.for.k", "1", `{"op":"work","body":{"by":1},"reply_to":{"failure":"failed"}}`,
			wire.HeaderExpires, time.Now().Add(6*time.Minute).Format(time.RFC3339))
		time.Sleep(30 * time.Second)
		if s := w.status("count"); !strings.Contains(strings.Join(s.Problems, ""), "the effect work has been pending since") || !strings.Contains(s.Problems[0], "time limit of 1s") {
			t.Errorf("status: %+v", s)
		}
		w.expect("RecordNotFound", "count.view.k", "")
		time.Sleep(time.Minute)
		w.await(`"text":"Unavailable true {by:1};"`, "count.view.k")
	})
}

// H3: the effect ignores its context, and succeeds after its time limit.
func TestASlowEffectRunsOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var attempts atomic.Int32
		f := newCounter("count", func(c *fn.Call, _ *counter, in add) error { c.Effect("slow", in); return nil })
		fn.Effect(f, "slow", func(context.Context, string, string, add) error {
			attempts.Add(1)
			time.Sleep(50 * time.Second)
			return nil
		})
		r := start(w, f)
		w.expect("{}", "count.do.k", by(1))
		time.Sleep(5 * time.Second)
		r.proxy.Cut() // the job is delivered again, to the replica that still runs it
		time.Sleep(15 * time.Second)
		r.proxy.Heal()
		time.Sleep(27 * time.Second)
		if s := w.status("count"); len(s.Problems) != 1 || !strings.Contains(s.Problems[0], "the effect slow has not returned since") {
			t.Errorf("status after the time limit: %+v", s)
		}
		time.Sleep(time.Minute)
		if s := w.status("count"); attempts.Load() != 1 || len(s.Problems) > 0 || len(w.messages(wire.StreamTriggers, ">")) > 0 {
			t.Errorf("%d attempts; status %+v", attempts.Load(), s)
		}
	})
}

func TestASendReportsItsReply(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		f := withOutcomes("shop", func(c *fn.Call, _ *counter, in add) error {
			switch reply := c.ReplyTo("done", "failed"); c.Key {
			case "own":
				reply.Send("shop.add", in, "a@b.org")
			case "built-in":
				reply.Send("declare.set", map[string]string{"state": "sideways"}, "h1", "web")
			case "unhandled":
				c.ReplyTo("done", "").Send("count.add", in, "k")
			default:
				reply.Send("count.add", in, "::1")
			}
			return nil
		})
		f.Sends("count.add", "declare.set")
		start(w, f)
		w.expect("{}", "shop.do.waits", by(2))
		time.Sleep(25 * time.Second)
		if s := w.status("shop"); len(s.Problems) != 1 || !strings.Contains(s.Problems[0], "count.add does not reply") {
			t.Errorf("status while the target is down: %+v", s)
		}
		start(w, newCounter("count", nil))
		w.await(`{"value":2}`, "shop.view.waits")
		w.expect("{}", "shop.do.own", by(3))
		w.await(`{"value":3}`, "shop.view.own")
		w.expect(`{"value":3}`, "shop.view.a=40b=2Eorg", "")
		w.expect("{}", "shop.do.rejected", by(2e6))
		w.await(`"TooHigh false {by:2000000};"`, "shop.view.rejected")
		w.expect("{}", "shop.do.built-in", by(1))
		w.await(`"InvalidRequest false {state:sideways};"`, "shop.view.built-in")
		w.expect("{}", "shop.do.unhandled", by(2e6))
		w.awaitDeadLetter("shop_jobs.with_reply.for.unhandled", "TooHigh", "too high")

		// A retry long after a crash must still be recognized. That includes the two rejections.
		memos := w.messages("KV_muster_fn_count", "$KV.muster_fn_count._req.>")
		if len(memos) != 3 || !strings.HasPrefix(memos[0].Header.Get("Nats-TTL"), "25h") && memos[0].Header.Get("Nats-TTL") != "90000s" {
			t.Errorf("the target has %d idempotency records; the first has %v", len(memos), memos[0].Header)
		}
		if e := w.messages("MUSTER_FN_count", ">")[0]; e.Header.Get(wire.HeaderCEAuthID) != "trigger:/muster/fn/shop" || e.Header.Get(wire.HeaderCESubject) != "::1" {
			t.Errorf("the target's event has %v", e.Header)
		}
	}, wire.Declare)
}

// H4: the old replica is the preferred writer, and gets most of the work that only the new one knows.
func TestWorkThatABuildDoesNotKnowWaitsForAnother(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		type tagged struct {
			By  int    `json:"by"`
			Tag string `json:"tag"`
		}
		var effects atomic.Int32
		build := func() *fn.Function[counter] {
			f := withOutcomes("count", nil)
			fn.Change(f, "begin", "", func(c *fn.Call, _ *counter, _ none) (none, error) {
				c.SetTimer("new", 2*time.Second, "later", nil)
				return none{}, nil
			})
			fn.Private(f, "later", func(c *fn.Call, _ *counter, _ none) error { return nil })
			fn.Effect(f, "mail", func(context.Context, string, string, tagged) error { effects.Add(1); return nil })
			return f
		}
		old := newCounter("count", nil)
		fn.Effect(old, "mail", func(context.Context, string, string, add) error { return errors.New("the old build ran it") })
		r := start(w, build())
		w.expect("{}", "count.begin.k", "")
		r.stop()
		r = start(w, old)
		header := []string{"ce-specversion", "1.0", "ce-source", "/muster/fn/count", "ce-type", "t", wire.HeaderExpires, time.Now().Add(24 * time.Hour).Format(time.RFC3339)}
		for subject, body := range map[string]string{
			"count_jobs.mail.for.k": `{"by":1,"tag":"a new field"}`, "count.private_done.for.k": `{"value":5}`,
			"count_jobs.with_reply.for.k": `{"op":"mail","body":{"by":1,"tag":"x"},"reply_to":{"failure":"failed"}}`,
		} {
			w.expect(`"seq"`, "trigger."+subject, body, append(header, "ce-id", subject)...)
		}
		time.Sleep(time.Minute)
		if s := w.status("count"); len(s.Problems) != 4 || !strings.Contains(s.Problems[0], "this build") {
			t.Errorf("status: %q", s.Problems)
		}
		r.stop()
		start(w, build())
		w.await(`{"value":5}`, "count.view.k")
		w.eventually("the effects and the timer run", func() bool {
			timers := w.messages("KV_muster_fn_count", "$KV.muster_fn_count._timer.k.new")
			return effects.Load() == 2 && (len(timers) == 0 || len(timers[0].Data) == 0)
		})
		if dead := w.deadLetters(); len(dead) > 0 {
			t.Errorf("%s was dead-lettered: %v", dead[0].Subject, dead[0].Header)
		}
	})
}

func TestAnEffectThatMayHaveHappenedIsNoDefiniteFailure(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var attempts atomic.Int32
		f := withOutcomes("count", func(c *fn.Call, _ *counter, in add) error {
			c.ReplyTo("done", "failed").Effect("work", in)
			return nil
		})
		fn.EffectWithResult(f, "work", time.Hour, func(ctx context.Context, _, key string, _ add) (counter, error) {
			if key == "large" {
				return counter{Text: strings.Repeat("x", 300<<10)}, nil
			} else if attempts.Add(1) > 1 {
				return counter{Value: 5}, nil
			}
			<-ctx.Done() // SIGTERM
			return counter{}, errTooHigh
		})
		r := start(w, f)
		w.expect("{}", "count.do.stopped", by(1))
		w.expect("{}", "count.do.large", by(1))
		w.await(`"Internal true {by:1};"`, "count.view.large")
		r.stop()
		start(w, f)
		w.await(`{"value":5}`, "count.view.stopped")
	})
}

func TestAFailureLeavesStatusOnceAnotherReplicaHasSucceeded(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		failing := start(w, withEffect(time.Hour, func(context.Context, add) (sum, error) { return sum{}, errors.New("refused") }))
		w.expect("{}", "count.do.k", by(1))
		w.eventually("a problem", func() bool { return len(w.status("count").Problems) > 0 })
		failing.proxy.Cut()
		start(w, withEffect(time.Hour, func(context.Context, add) (sum, error) { return sum{1}, nil }))
		w.await(`{"value":1}`, "count.view.k")
		failing.proxy.Heal()
		time.Sleep(time.Minute)
		if s := w.status("count"); s.Replicas != 2 || len(s.Problems) > 0 {
			t.Errorf("status: %+v", s)
		}
	})
}
