package fn_test

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"muster/client"
	"muster/fn"
	"muster/internal/dial"
	"muster/internal/testing/checkout"
	"muster/internal/testing/tier"
	"muster/runtime"
	"muster/runtime/natstest"
	"muster/wire"
)

type counter struct {
	Value int    `json:"value"`
	Text  string `json:"text,omitzero"`
}

type add struct {
	By int `json:"by"`
}

type none = struct{}

var (
	errTooHigh = fn.Code("TooHigh", 409, "the value would be too high")
	errLater   = fn.Code("TryLater", 503, "try later")
)

func addTo(_ *fn.Call, c *counter, in add) (counter, error) {
	if c.Value += in.By; c.Value > 1e6 {
		return *c, fmt.Errorf("%w: %d", errTooHigh, c.Value)
	}
	return counter{Value: c.Value}, nil
}

// newCounter returns a function with the op add, and an op "do" whose handler is do.
func newCounter(name string, do func(c *fn.Call, r *counter, in add) error) *fn.Function[counter] {
	f := fn.New[counter](name, "key")
	fn.Change(f, "add", "add", addTo)
	fn.Change(f, "do", "do", func(c *fn.Call, r *counter, in add) (none, error) { return none{}, do(c, r, in) })
	return f
}

func by(n int) string { return `{"by":` + strconv.Itoa(n) + `}` }

func TestRepeatedIDGetsTheFirstReplyFromAnyReplica(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		first := start(w, newCounter("count", nil))
		w.expect(`{"value":2}`, "count.add.k", by(2), wire.HeaderRequestID, "a")
		w.expect(`{"value":2}`, "count.add.k", by(0), wire.HeaderRequestID, "unchanged")
		w.expect(`{"value":7}`, "count.add.k", by(5))
		first.kill()
		start(w, newCounter("count", nil))
		w.expect(`{"value":2}`, "count.add.k", by(2), wire.HeaderRequestID, "a")
		w.expect(`{"value":2}`, "count.add.k", by(0), wire.HeaderRequestID, "unchanged")
		w.expect("RequestIdReused", "count.add.k", by(3), wire.HeaderRequestID, "a")
		w.expect(`"record":{"value":7}`, "count.view.k", "")
	})
}

func TestConcurrentRequestsGetDistinctRepliesAndOrderedEvents(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", nil))
		start(w, newCounter("count", nil))
		const callers, each = 32, 20
		var replies sync.Map
		var running sync.WaitGroup
		for range callers {
			running.Go(func() {
				for range each {
					reply, err := client.Call[counter](t.Context(), w.nc, "count", "add", "k", add{1})
					if err != nil {
						t.Error(err)
					} else if _, isRepeat := replies.LoadOrStore(reply.Value, true); isRepeat {
						t.Errorf("two callers got the value %d", reply.Value)
					}
				}
			})
		}
		running.Wait()
		w.eventually("an event for every change", func() bool {
			total := 0
			for _, m := range w.messages("MUSTER_FN_count", "muster.event.count.k") {
				e, err := runtime.DecodeEvent(m.Header, m.Data)
				changes, _ := strconv.Atoi(m.Header.Get(wire.HeaderCEChanges))
				if total += max(changes, 1); err != nil || e.Type() != "muster.count.changed.v1" || string(e.Data()) != fmt.Sprintf(`{"value":%d}`, total) {
					t.Fatalf("after %d changes, the event is %v: %v", total, e, err)
				}
			}
			return total == callers*each
		})
	})
}

func TestFailedRequestsStoreNothing(t *testing.T) {
	mistakes := []struct {
		want string
		do   func(c *fn.Call, r *counter) error
	}{
		{`"Internal","message":"the handler of do panicked, and nothing was stored`, func(*fn.Call, *counter) error { panic("hidden") }},
		{`"Internal","message":"internal error`, func(*fn.Call, *counter) error { return errors.New("hidden") }},
		{`"status":503,"retryable":true`, func(*fn.Call, *counter) error { return errLater }},
		{`"field by is odd"`, func(*fn.Call, *counter) error { return fn.Invalid("by", "is odd") }},
		{`"TooLarge","message":"the record of k would be`, func(_ *fn.Call, r *counter) error { r.Text = strings.Repeat("x", 300<<10); return nil }},
		{`the record of k cannot be encoded`, func(_ *fn.Call, r *counter) error { r.Text = "\xff"; return nil }},
		{`no such op`, func(c *fn.Call, _ *counter) error { c.Send("count.ad", add{}, "k"); return nil }},
		{`declare another function's op with Sends`, func(c *fn.Call, _ *counter) error { c.Send("declare.set", nil, "h", "a"); return nil }},
		{`unknown field value`, func(c *fn.Call, _ *counter) error { c.Send("count.add", counter{}, "k"); return nil }},
		{`"InvalidRequest","message":"the key of a send`, func(c *fn.Call, _ *counter) error { c.Send("count.add", add{}, "a\n"); return nil }},
		{`field by is required`, func(c *fn.Call, _ *counter) error { c.SetTimer("t", 0, "add", nil); return nil }},
		{`no effect`, func(c *fn.Call, _ *counter) error { c.Effect("mail", nil); return nil }},
		{`more than 200 actions`, func(c *fn.Call, _ *counter) error {
			for range 200 {
				c.Send("count.add", add{1}, "other")
			}
			return nil
		}},
	}
	inWorld(t, func(t *testing.T, w *world) {
		r := start(w, newCounter("count", func(c *fn.Call, r *counter, in add) error {
			r.Value++
			c.Send("count.add", add{1}, "other")
			c.SetTimer("first", time.Second, "add", add{1})
			return mistakes[in.By].do(c, r)
		}))
		for i, m := range mistakes {
			if got := request(t, w.nc, "count.do.k", by(i)); !strings.Contains(got, m.want) || strings.Contains(got, "hidden") {
				t.Errorf("mistake %d: got %s, want %s", i, got, m.want)
			}
		}
		w.expect(`"TooHigh","message":"the value would be too high: 2000000"`, "count.add.k", by(2e6), wire.HeaderRequestID, "a")
		for body, want := range map[string]string{"": "by is required", `{"by":null}`: "by is required", `{"By":1}`: "unknown field By", `{"by":"1"}`: "must be", `{"by":1,"by":2}`: "twice"} {
			w.expect(want, "count.add.k", body)
		}
		w.expect("InvalidRequest", "count.add.k.x", by(1))
		w.expect("RecordNotFound", "count.view.k", "")
		_, err := client.Call[counter](t.Context(), w.nc, "count", "add", "k", add{2e6})
		if e := wire.AsError(err); e.Code != "TooHigh" || e.Status() != 409 {
			t.Errorf("the client got %v with the status %d", err, e.Status())
		}
		time.Sleep(5 * time.Second)
		if stored := w.stored("count"); len(stored) > 0 {
			t.Errorf("%s was stored", stored[0].Subject)
		}
		_, metrics := r.get("/metrics")
		for _, want := range []string{`muster_panics_total{function="count",op="do"} 1`, `error_code="TooHigh",function="count",op="add"} 2`, "muster_ready 1"} {
			if !strings.Contains(metrics, want) {
				t.Errorf("the metrics lack %s", want)
			}
		}
	}, wire.Declare)
}

func TestUnreadableRecordIsNeverOverwritten(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", nil))
		for _, value := range []string{`{"value":"two"}`, `null`, ``, `{`} {
			_, err := w.js.Publish(t.Context(), "$KV.muster_fn_count.k", []byte(value))
			must(t, err)
			w.expect("CorruptRecord", "count.add.k", by(1))
			w.expect("CorruptRecord", "count.view.k", "")
		}
	})
}

func TestFieldsOfANewerBuildSurvive(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", nil))
		_, err := w.js.Publish(t.Context(), "$KV.muster_fn_count.k", []byte(`{"value":1,"unit":{"name":"kg"}}`))
		must(t, err)
		w.expect(`{"value":2}`, "count.add.k", by(1))
		w.expect(`{"value":3}`, "count.add.k", by(1))
		w.expect(`{"unit":{"name":"kg"},"value":3}`, "count.view.k", "")
	})
}

func TestDeletedRecordFreesItsStorage(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", func(c *fn.Call, _ *counter, _ add) error { c.Delete(); return nil }))
		for _, k := range []string{"gone", "back", "kept"} {
			w.expect(`{"value":5}`, "count.add."+k, by(5))
		}
		w.expect("{}", "count.do.gone", by(0))
		w.expect("{}", "count.do.back", by(0))
		w.expect(`{"value":1}`, "count.add.back", by(1))
		w.expect("RecordNotFound", "count.view.gone", "")
		if list := request(t, w.nc, "count.list", ""); strings.Contains(list, "gone") || !strings.Contains(list, "back") || !strings.Contains(list, "kept") {
			t.Errorf("list: %s", list)
		}
		time.Sleep(12 * time.Minute)
		if left := append(w.messages("KV_muster_fn_count", "$KV.muster_fn_count.gone"), w.messages("KV_muster_fn_count", "$KV.muster_fn_count._timer.>")...); len(left) > 0 {
			t.Errorf("%s is still stored", left[0].Subject)
		}
		w.expect(`{"value":2}`, "count.add.back", by(1))
		w.expect(`{"value":1}`, "count.add.gone", by(1))
		w.eventually("all events exist", func() bool { return len(w.messages("MUSTER_FN_count", "muster.event.count.gone")) == 3 })
	})
}

func TestSlowKeyDoesNotDelayOthers(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		entered, release := make(chan none), make(chan none)
		start(w, newCounter("count", func(*fn.Call, *counter, add) error { entered <- none{}; <-release; return errLater }))
		w.expect(`{"value":1}`, "count.add.slow", by(1)) // a cached record takes the store's fast path
		must(t, w.nc.PublishRequest("muster.count.do.slow", nats.NewInbox(), []byte(by(0))))
		<-entered
		w.expect(`{"value":1}`, "count.add.other", by(1))
		w.expect(`"value":1`, "count.view.slow", "")
		go func() {
			for range entered {
			}
		}()
		close(release)
		w.expect(`{"value":2}`, "count.add.slow", by(1))
		close(entered)
	})
}

func TestTriggersWaitForAStoppedFunctionUntilItIsRemoved(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", nil)).stop()
		trigger(t, w.nc, "count.add.k", "1", by(2))
		trigger(t, w.nc, "cuont.add.k", "1", by(2))
		m := w.awaitDeadLetter("cuont.add.k", wire.InvalidRequest, "a custom function in muster function list")
		if s := w.status("count"); s.Replicas != 0 || len(s.Problems) != 1 {
			t.Errorf("status of a stopped function: %+v", s)
		}
		r := start(w, newCounter("count", nil))
		w.await(`"value":2`, "count.view.k")
		if s := w.status("count"); s.Replicas != 1 || len(s.Problems) != 0 {
			t.Errorf("status of a running function: %+v", s)
		}
		w.expect("FunctionRunning", "registry.remove.count", "")
		r.kill()
		time.Sleep(11 * time.Second)
		trigger(t, w.nc, "count.add.k", "2", by(2))
		w.expect(`"changed":true`, "registry.remove.count", "")
		w.expect(`"changed":false`, "registry.remove.count", "")
		w.eventually("the trigger is dead-lettered", func() bool { all := w.deadLetters(); return len(all) == 2 && all[1].Sequence > m.Sequence })
		start(w, newCounter("count", nil))
		w.replay(w.deadLetters()[1])
		w.await(`"value":4`, "count.view.k")
	})
}

func TestLostBucketIsNotReplaced(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		r := start(w, newCounter("count", nil))
		w.expect(`{"value":1}`, "count.add.k", by(1))
		must(t, w.js.DeleteStream(t.Context(), "KV_muster_fn_count"))
		time.Sleep(10 * time.Second)
		w.expect("bucket_missing", "count.view.k", "")
		if status, _ := r.get("/readyz"); status != 503 || !strings.Contains(fmt.Sprint(w.status("count").Problems), "is missing") {
			t.Errorf("/readyz is %d, and the registry has %+v", status, w.status("count"))
		}
	})
}

func TestFunctionStartsBeforeMuster(t *testing.T) {
	natstest.FakeTime(t, func(t *testing.T) {
		server := natstest.Start(t)
		w := newWorld(t, server, natstest.Connect(t, server.URL()))
		r := launch(w, newCounter("count", nil), "")
		time.Sleep(5 * time.Second)
		if status, body := r.get("/readyz"); status != 503 || !strings.Contains(body, "the registry does not reply") {
			t.Errorf("/readyz is %d: %s", status, body)
		}
		w.serveBuiltIn(dial.Flags{NATS: server.URL()}, wire.Declare)
		r.waitReady()
		w.expect(`{"value":1}`, "count.add.k", by(1))
	})
}

func TestPackageDoesNotLinkTheServerOrTheBuiltInFunctions(t *testing.T) {
	out, err := checkout.Go("list", "-deps", "muster/fn", "muster/fn/fntest").Output()
	must(t, err)
	for _, unwanted := range []string{"nats-io/nats-server", "muster/functions/", "muster/cmd/", "muster/edge/"} {
		if strings.Contains(string(out), unwanted) {
			t.Errorf("package fn links %s", unwanted)
		}
	}
}
