package fn_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"muster/fn"
	"muster/internal/testing/tier"
	"muster/wire"
)

// newMirror returns a function that adds up the changes of the function count, so that its records
// equal those of count only if it gets each event once, with the right earlier state.
func newMirror() *fn.Function[counter] {
	f := newCounter("mirror", func(_ *fn.Call, r *counter, _ add) error { r.Value++; return nil })
	fn.On(f, fn.Source[counter]("count"), func(c *fn.Call, before, after counter) {
		c.Send("mirror.add", add{after.Value - before.Value}, c.Key)
		c.Send("mirror.do", add{}, "events")
	})
	return f
}

func TestReactionGetsEachEventOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", func(c *fn.Call, _ *counter, _ add) error { c.Delete(); return nil }))
		w.expect("value", "count.add.old", by(100))
		time.Sleep(time.Second)
		first, second := start(w, newMirror()), start(w, newMirror())
		w.expect("value", "count.add.old", by(1))
		w.expect("value", "count.add.deleted", by(7))
		w.expect("{}", "count.do.deleted", by(0))
		const changes = 300 // more than the bucket's history
		for i := range changes {
			switch w.expect("value", "count.add.k", by(1)); i {
			case 10:
				first.kill()
			case 20:
				time.Sleep(2 * time.Second)
				second.kill()
			}
		}
		start(w, newMirror())
		w.await(fmt.Sprintf(`"value":%d}`, changes+3), "mirror.view.events")
		time.Sleep(20 * time.Second)
		for k, want := range map[string]int{"old": 1, "deleted": 0, "k": changes, "events": changes + 3} {
			if got := view[counter](w, "mirror", k).Value; got != want {
				t.Errorf("%s is %d, want %d", k, got, want)
			}
		}
	})
}

func TestRecreatedEventsStreamRepeatsNothing(t *testing.T) {
	idleFor(t, 48*time.Hour, func(w *world) { // idempotency records no longer hide a repeat
		count, mirror := start(w, newCounter("count", nil)), start(w, newMirror())
		w.expect("value", "count.add.k", by(1))
		w.expect("value", "count.add.k", by(1))
		w.await(`"value":2}`, "mirror.view.events")
		time.Sleep(2 * time.Second)
		mirror.stop()
		w.expect("value", "count.add.k", by(1))
		count.stop()
		must(w.t, w.js.DeleteStream(w.t.Context(), "MUSTER_FN_count"))
	}, func(w *world) {
		start(w, newCounter("count", nil))
		start(w, newMirror())
		w.expect("value", "count.add.k", by(1))
		time.Sleep(10 * time.Second)
		w.expect(`"value":4}`, "mirror.view.events", "")
		w.expect(`"value":4}`, "mirror.view.k", "")
	})
}

func TestReactionGetsTheEventsOfARecreatedFunction(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		count := start(w, newCounter("count", nil))
		start(w, newMirror())
		w.addTimes(5, "old")
		w.await(`"value":5}`, "mirror.view.events")
		count.stop()
		must(t, w.js.DeleteStream(t.Context(), "MUSTER_FN_count"))
		must(t, w.js.DeleteStream(t.Context(), "KV_muster_fn_count"))
		time.Sleep(time.Second)
		start(w, newCounter("count", nil))
		w.addTimes(3, "new")
		w.await(`"value":3}`, "mirror.view.new")
	})
}

// A server that loses its latest writes gives their sequences to new events.
func TestReactionGetsEventsThatReuseSequences(t *testing.T) {
	tier.Slow(t)
	for _, added := range []int{4, 5, 6} {
		inWorld(t, func(t *testing.T, w *world) {
			start(w, newCounter("count", nil))
			mirror := start(w, newMirror())
			w.addTimes(1, "k")
			w.await(`"value":1}`, "mirror.view.events")
			restore := w.server.Keep()
			time.Sleep(10 * time.Second)
			w.addTimes(5, "lost")
			w.await(`"value":6}`, "mirror.view.events")
			mirror.proxy.Cut()
			restore(func() {})
			time.Sleep(10 * time.Second)
			w.addTimes(added, "k")
			time.Sleep(time.Second)
			mirror.proxy.Heal()
			time.Sleep(30 * time.Second)
			w.expect(fmt.Sprintf(`"value":%d}`, 1+added), "mirror.view.k", "")
		})
	}
}

// addTimes changes a record of the function count n times.
func (w *world) addTimes(n int, key string) {
	w.t.Helper()
	for range n {
		w.expect("value", "count.add."+key, by(1))
	}
}

func TestDiscardedEventsAreReported(t *testing.T) {
	for kept := range 2 {
		inWorld(t, func(t *testing.T, w *world) {
			start(w, newCounter("count", nil))
			start(w, newMirror()).stop()
			time.Sleep(time.Second)
			w.addTimes(3, "k")
			time.Sleep(time.Second)
			events, err := w.js.Stream(t.Context(), "MUSTER_FN_count")
			must(t, err)
			must(t, events.Purge(t.Context(), jetstream.WithPurgeKeep(uint64(kept))))
			start(w, newMirror())
			w.replay(w.awaitDeadLetter("mirror_jobs.on_count.for.gap", wire.RevisionNotFound, "were discarded"))
			time.Sleep(5 * time.Second)
			if got := view[counter](w, "mirror", "events").Value; got != kept || len(w.deadLetters()) > 0 {
				t.Errorf("the reaction got %d events of %d, and left %d dead letters", got, kept, len(w.deadLetters()))
			}
		})
	}
}

func TestReactionThatCannotWriteIsReported(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", nil))
		start(w, newMirror())
		limitWrites := func(bytes int32) {
			bucket, err := w.js.Stream(t.Context(), "KV_muster_fn_mirror")
			must(t, err)
			config := bucket.CachedInfo().Config
			config.MaxMsgSize = bytes
			_, err = w.js.UpdateStream(t.Context(), config)
			must(t, err)
		}
		limitWrites(200)
		w.addTimes(1, "k")
		w.eventually("status shows the problem", func() bool { return strings.Contains(fmt.Sprint(w.status("mirror").Problems), "the reaction to count") })
		limitWrites(-1)
		w.await(`"value":1}`, "mirror.view.k")
	})
}

func TestFailedReactionCanBeReplayedAfterAFix(t *testing.T) {
	watcher := func(isBroken bool) *fn.Function[counter] {
		f := newCounter("watcher", nil)
		fn.On(f, fn.Hives, func(c *fn.Call, before, after wire.Declaration) {
			if c.Send("watcher.add", add{len(after.Agents) - len(before.Agents)}, "agents"); isBroken && c.Key == "h1" {
				panic("broken")
			}
		})
		return f
	}
	inWorld(t, func(t *testing.T, w *world) {
		r := start(w, watcher(true))
		w.expect("revision", "declare.create.h1.a", `{"state":"up"}`)
		w.expect("revision", "declare.create.h2.a", `{"state":"up"}`)
		m := w.awaitDeadLetter("watcher_jobs.on_hive.for.h1", wire.Internal, "the reaction panicked")
		w.await(`"value":1}`, "watcher.view.agents")
		r.stop()
		start(w, watcher(false))
		w.replay(m)
		w.await(`"value":2}`, "watcher.view.agents")
	}, wire.Declare)
}

func TestReactionToAnUnknownKindIsNotReady(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		r := launch(w, newMirror(), "")
		time.Sleep(5 * time.Second)
		if status, body := r.get("/readyz"); status != 503 || !strings.Contains(body, "no events of the kind count") {
			t.Errorf("/readyz is %d: %s", status, body)
		}
		start(w, newCounter("count", nil))
		r.waitReady()
	})
}
