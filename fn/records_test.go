package fn_test

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"muster/fn"
	"muster/fn/fntest"
	"muster/internal/testing/tier"
	"muster/wire"
)

func TestKeysAreAnyText(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		f := newCounter("count", func(c *fn.Call, r *counter, _ add) error {
			r.Text = c.Key
			c.SetTimer("t", time.Second, "add", add{1})
			c.Send("count.add", add{10}, c.Key)
			return nil
		})
		fn.On(f, fn.Source[counter]("count"), func(c *fn.Call, before, after counter) {
			if before.Text != after.Text && after.Text == c.Key {
				c.Send("count.add", add{100}, c.Key)
			}
		})
		start(w, f)
		keys := []string{"10.0.0.7", "::1", "a@b.org", "_out", "*", "a b>", strings.Repeat("é", 128)}
		for _, key := range keys {
			w.expect("{}", "count.do."+wire.EscapeKey(key), by(0), wire.HeaderRequestID, "a")
		}
		for _, key := range keys {
			w.await(`"record":{"value":111,"text":"`+key+`"}`, "count.view."+wire.EscapeKey(key))
			w.expect(`{"key":"`+key+`",`, "count.view."+wire.EscapeKey(key), "")
		}
		w.expect(`"next":"10.0.0.7"`, "count.list", `{"limit":1}`)
		w.expect(`{"records":[{"key":"*",`, "count.list", `{"limit":1,"after":"10.0.0.7"}`)
		w.expect("write 10=2E0=2E0=2E7", "count.add.10.0.0.7", by(1))
		w.expect("InvalidRequest", "count.add.=6B", by(1)) // a second token for k
		w.expect("1 to 256 bytes", "count.add."+strings.Repeat("x", 257), by(1))
	})
}

func TestReadOnlyAndPrivateOps(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		f := newCounter("count", func(c *fn.Call, _ *counter, in add) error {
			c.Send("count.secret", in, c.Key)
			c.SetTimer("t", time.Second, "secret", in)
			return nil
		})
		fn.Private(f, "secret", func(_ *fn.Call, r *counter, in add) error { r.Value += in.By; return nil })
		fn.Read(f, "times", "", func(c *fn.Call, r counter, in add) (counter, error) {
			if r.Value *= in.By; in.By == 0 {
				c.Delete()
			}
			return r, nil
		})
		start(w, f)
		w.expect("{}", "count.do.k", by(2))
		w.await(`{"value":4}`, "count.view.k")
		stored := len(w.messages("KV_muster_fn_count", "$KV.muster_fn_count.k"))
		w.expect(`{"value":12}`, "count.times.k", by(3), wire.HeaderRequestID, "a")
		w.expect(`{"value":20}`, "count.view.times.k", by(5), wire.HeaderRequestID, "a")
		w.expect("a read-only op cannot take an action", "count.times.k", by(0))
		w.expect("InvalidRequest", "count.view.add.k", by(1)) // the readers' subject reaches no other op
		if n := len(w.messages("KV_muster_fn_count", "$KV.muster_fn_count.k")) + len(w.messages("KV_muster_fn_count", "$KV.muster_fn_count._req.times.>")); n != stored {
			t.Errorf("reads stored %d messages", n-stored)
		}

		if schema := request(t, w.nc, "count.schema", ""); strings.Contains(schema, "secret") || !strings.Contains(schema, `"read_only":true`) {
			t.Errorf("schema: %s", schema)
		}
		for _, subject := range []string{"secret.k", "private_secret.k", "private_secret.for.k"} {
			if reply, err := w.nc.Request("muster.count."+subject, []byte(by(1)), time.Second); err == nil {
				t.Errorf("%s replied %s", subject, reply.Data)
			}
		}
		trigger(t, w.nc, "count.private_secret.k", "1", by(1)) // the only form that other users may publish
		w.awaitDeadLetter("count.private_secret.k", wire.InvalidRequest, "the subject must be")
		w.expect(`{"value":4}`, "count.view.k", "")
	})
}

// H1
func TestDeepValuesAreRefusedAndBlockNothing(t *testing.T) {
	type holder struct {
		Data any `json:"data"`
	}
	nested := func(depth int) string {
		return `{"data":` + strings.Repeat("[", depth-1) + strings.Repeat("]", depth-1) + "}"
	}
	inWorld(t, func(t *testing.T, w *world) {
		f := fn.New[holder]("box", "key")
		fn.Change(f, "put", "", func(_ *fn.Call, r *holder, in holder) (none, error) { *r = in; return none{}, nil })
		fn.Change(f, "wrap", "", func(_ *fn.Call, r *holder, _ none) (none, error) { r.Data = []any{r.Data}; return none{}, nil })
		fn.Change(f, "send", "", func(c *fn.Call, r *holder, _ none) (none, error) {
			c.Send("box.put", holder{[]any{r.Data}}, "other")
			return none{}, nil
		})
		fn.On(f, fn.Source[holder]("box"), func(c *fn.Call, _, after holder) {
			if c.Key != "copy" {
				c.Send("box.put", after, "copy")
			}
		})
		start(w, f)
		w.expect("nested more than 256 deep", "box.put.k", nested(9999))
		w.expect("nested more than 256 deep", "box.put.k", nested(257))
		w.expect("{}", "box.put.k", nested(256))
		w.await(nested(256), "box.view.copy")
		w.expect(`"TooLarge","message":"the record of k would be nested`, "box.wrap.k", "")
		w.expect(`"TooLarge","message":"the body of the send to box.put would be nested`, "box.send.k", "")

		_, err := w.js.Publish(t.Context(), "$KV.muster_fn_box.released", []byte(nested(9999))) // as a released build could
		must(t, err)
		w.expect("{}", "box.put.next", `{"data":"after the deep one"}`)
		w.await("after the deep one", "box.view.copy")
		w.awaitDeadLetter("box_jobs.on_box.for.released", wire.CorruptRecord, "nested too deeply")
	})
}

// H6
func TestActionsCreateNoRecord(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", func(c *fn.Call, _ *counter, in add) error {
			if c.CancelTimer("none"); in.By > 0 {
				c.SetTimer("t", time.Second, "do", add{in.By - 1})
				c.Send("count.add", add{1}, "other")
			}
			return nil
		}))
		w.expect("{}", "count.do.k", by(2))
		w.await(`{"value":2}`, "count.view.other")
		time.Sleep(5 * time.Second)
		w.expect("RecordNotFound", "count.view.k", "")
		w.expect(`{"records":[{"key":"other"`, "count.list", "")
		time.Sleep(12 * time.Minute)
		if left := append(w.messages("KV_muster_fn_count", "$KV.muster_fn_count.k"), w.messages("KV_muster_fn_count", "$KV.muster_fn_count._timer.>")...); len(left) > 0 {
			t.Errorf("%s is still stored", left[0].Subject)
		}
	})
}

// H9
func TestAHandlerThatDoesNotReturnIsReported(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		release := make(chan none)
		start(w, newCounter("count", func(*fn.Call, *counter, add) error { <-release; return nil }))
		w.expect("DeadlineExceeded", "count.do.a=40b", by(1))
		w.expect(`{"value":1}`, "count.add.other", by(1))
		w.eventually("a problem", func() bool { return len(w.status("count").Problems) > 0 })
		if got := w.status("count").Problems[0]; !strings.HasPrefix(got, "the handler of do has not returned since") || !strings.Contains(got, `"a@b"`) {
			t.Errorf("got the problem %q", got)
		}
		close(release)
		w.eventually("no problem", func() bool { return len(w.status("count").Problems) == 0 })
	})
}

// H9: requests that lose a conflict run again after later ones, and another replica's clock may be ahead.
func TestTimeNeverGoesBackForAKey(t *testing.T) {
	type stamped struct {
		Time time.Time `json:"time"`
	}
	inWorld(t, func(t *testing.T, w *world) {
		build := func() *fn.Function[stamped] {
			f := fn.New[stamped]("clock", "key")
			fn.Change(f, "stamp", "", func(c *fn.Call, r *stamped, _ none) (none, error) {
				if c.Time.Before(r.Time) {
					return none{}, fmt.Errorf("%w: %v", errTooHigh, r.Time.Sub(c.Time))
				}
				r.Time = c.Time
				time.Sleep(time.Millisecond)
				return none{}, nil
			})
			return f
		}
		start(w, build())
		start(w, build())
		ahead := time.Now().Add(time.Second).UTC().Format(time.RFC3339Nano)
		ack := request(t, w.nc, "clock.stamp.k", "")
		_, err := w.js.PublishMsg(t.Context(), message("$KV.muster_fn_clock.k", `{"time":"`+ahead+`"}`, wire.HeaderCETime, ahead))
		must(t, err)
		var running sync.WaitGroup
		for range 16 {
			running.Go(func() {
				for range 40 {
					w.expect(ack, "clock.stamp.k", "")
					time.Sleep(30 * time.Millisecond)
				}
			})
		}
		running.Wait()
	})
}

func TestIdleRecordsExpire(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		build := func() *fn.Function[counter] {
			f := newCounter("count", nil)
			f.Expire(time.Minute)
			return f
		}
		r := start(w, newCounter("count", nil))
		w.expect(`{"value":1}`, "count.add.from-before", by(1))
		r.stop()
		start(w, build())
		start(w, build())
		_, err := w.js.Publish(t.Context(), "$KV.muster_fn_count.corrupt", []byte("{"))
		must(t, err)
		for i := range 40 {
			w.expect(`{"value":1}`, "count.add."+key(i), by(1))
		}
		time.Sleep(50 * time.Second)
		w.expect(`{"value":2}`, "count.add.k0", by(1))
		w.expect(`{"value":1}`, "count.add.k1", by(0)) // no change
		time.Sleep(10 * time.Second)
		w.expect("RecordNotFound", "count.view.k1", "") // before the sweep has deleted it
		w.expect(`{"value":5}`, "count.add.k2", by(5))
		time.Sleep(5 * time.Second)
		deletions := 0
		for _, e := range w.messages("MUSTER_FN_count", ">") {
			if len(e.Data) == 0 && e.Header.Get(wire.HeaderCEAuthID) == "expiry" && !strings.HasSuffix(e.Subject, ".k2") {
				deletions++
			}
		}
		if deletions != 39 { // from-before, and all but k0 and k2
			t.Errorf("%d deletions are events", deletions)
		}
		w.expect(`{"value":2}`, "count.view.k0", "")
		w.expect(`{"value":5}`, "count.view.k2", "")
		time.Sleep(13 * time.Minute)
		if left := w.stored("count"); len(left) != 1 || !strings.HasSuffix(left[0].Subject, ".corrupt") {
			t.Errorf("%d messages are left", len(left))
		}
		w.expect(`"key":"corrupt"`, "count.list", "")
	})
}

func TestAnUpgradeCanReadAFieldOfTwoTypes(t *testing.T) {
	type either struct {
		Value any `json:"value"`
	}
	inWorld(t, func(t *testing.T, w *world) {
		start(w, newCounter("count", nil)).stop()
		for key, value := range map[string]string{"a": `{"value":1}`, "b": `{"value":2}`, "c": `{"value":"3"}`, "d": `{"value":"4"}`} {
			_, err := w.js.Publish(t.Context(), "$KV.muster_fn_count."+key, []byte(value))
			must(t, err)
		}
		f := secondBuild(false)
		fn.Upgrade(f, 2, func(old either) textCounter { return textCounter{fmt.Sprint(old.Value)} })
		start(w, f)
		w.expect(`{"value":"1+"}`, "count.add.a", by(1))
		w.expect(`{"value":"3+"}`, "count.add.c", by(1))
	})
}

type textCounter struct {
	Value string `json:"value"`
}

// secondBuild returns a counter whose value has become a string.
func secondBuild(withUpgrade bool) *fn.Function[textCounter] {
	f := fn.New[textCounter]("count", "key")
	fn.Change(f, "add", "", func(_ *fn.Call, r *textCounter, in add) (textCounter, error) {
		r.Value += strings.Repeat("+", in.By)
		return *r, nil
	})
	if withUpgrade {
		fn.Upgrade(f, 2, func(old counter) textCounter { return textCounter{strconv.Itoa(old.Value)} })
	}
	return f
}

// H5
func TestABuildThatCannotReadTheRecordsIsUnhealthy(t *testing.T) {
	tier.Slow(t)
	inWorld(t, func(t *testing.T, w *world) {
		r := start(w, newCounter("count", nil))
		for i := range 5 {
			w.expect(`{"value":1}`, "count.add."+key(i), by(1))
		}
		for key, value := range map[string]string{"typo": `{"value":"x"}`, "torn": `{"val`, "list": "[]"} {
			_, err := w.js.Publish(t.Context(), "$KV.muster_fn_count."+key, []byte(value))
			must(t, err)
		}
		for i := range 600 { // most of the bucket is no record
			w.expect(`{"value":1}`, "count.add.k0", by(0), wire.HeaderRequestID, key(i))
		}
		r.stop()
		r = start(w, newCounter("count", nil)) // corrupt records do not count
		w.expect(`"CorruptRecord","message":"the record of typo cannot be decoded: it has a value in field value that is no int`, "count.view.typo", "")
		r.stop()

		r = launch(w, secondBuild(false), "")
		const want = `cannot decode 5 of 8 sampled records, such as "k0" and "k1": each has a value in field value that is no string`
		w.eventually("a problem", func() bool { return strings.Contains(strings.Join(w.status("count").Problems, ""), want) })
		if status, _ := r.get("/readyz"); status != http.StatusServiceUnavailable || strings.Contains(r.log.String(), "ready nats=") {
			t.Errorf("/readyz returns %d", status)
		}
		w.expect(`"Unavailable","message":"this replica changes no record`, "count.add.new", by(1)) // or no build could read all
		trigger(t, w.nc, "count.add.k0", "1", by(1))
		time.Sleep(20 * time.Second)
		r.stop()
		start(w, newCounter("count", nil))
		w.expect(`"RecordNotFound"`, "count.view.new", "")
		w.await(`{"value":2}`, "count.view.k0") // the trigger has waited for the rollback
	})
}

func TestRecordsAreUpgradedOnReadAndNeverDowngraded(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		r := start(w, newCounter("count", nil))
		for _, key := range []string{"a", "b", "c"} {
			w.expect(`{"value":7}`, "count.add."+key, by(7))
		}
		r.proxy.Cut()
		newer := start(w, secondBuild(true))
		w.await(`"record":{"value":"7"}`, "count.view.c")
		w.expect(`{"value":"7"}`, "count.add.c", by(0))
		w.expect(`{"value":"7+"}`, "count.add.a", by(1))
		w.expect(`{"value":"7++"}`, "count.add.b", by(2))
		newer.stop()
		start(w, secondBuild(true)).stop() // reads both versions

		r.proxy.Heal() // the old replica still has its old copy of a
		w.await(`{"value":7}`, "count.view.c")
		w.expect(`"Unavailable","message":"the record of a cannot be decoded: it has version 2, and this build has version 1`, "count.add.a", by(1))
		w.expect(`{"value":8}`, "count.add.c", by(1))
		time.Sleep(30 * time.Second)
		if status, body := r.get("/readyz"); status != http.StatusOK {
			t.Errorf("a running replica became unready: %s", body)
		}
		if stored := w.messages("KV_muster_fn_count", "$KV.muster_fn_count.a"); string(stored[len(stored)-1].Data) != `{"_muster_version":2,"value":"7+"}` {
			t.Errorf("the record is stored as %s", stored[len(stored)-1].Data)
		}
		r.stop()
		launch(w, newCounter("count", nil), "")
		w.eventually("a rollback is reported", func() bool {
			return strings.Contains(strings.Join(w.status("count").Problems, ""), "each has version 2")
		})
	})
}

func TestARequestCannotSetTheVersion(t *testing.T) {
	type open struct {
		Fields map[string]int `json:",embed"`
	}
	f := fn.New[open]("open", "key")
	fn.Change(f, "set", "", func(_ *fn.Call, r *open, in open) (none, error) { *r = in; return none{}, nil })
	_, err := fntest.Call[none](fntest.New(t, f), "set", "k", map[string]int{"_muster_version": 9})
	if err == nil || !strings.Contains(err.Error(), "cannot have the field _muster_version") {
		t.Errorf("got %v", err)
	}
}
